//! Renders the setup command and the kubeconfig that operators distribute to users.

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::{BASE64, HEXLOWER};
use gatepass_api::kubeconfig::{EXTENSION, GATEWAY_FLAG, entries_with_issuer};
use gatepass_core::cluster::Cluster;
use gatepass_escape::argument;
use serde_json::{Value, json};
use x509_cert::Certificate;
use x509_cert::der::Encode as _;

/// Renders the kubeconfig as YAML. Returns `None` if no API server is configured.
pub fn render_kubeconfig(cluster: &Cluster) -> Option<String> {
    let server = cluster.api_server.as_ref()?;
    let mut extension = json!({"issuer": cluster.url});
    set_base64(
        &mut extension,
        "certificateAuthorityData",
        &cluster.issuer_ca,
    );

    let mut entry =
        json!({"server": server.url, "extensions": [{"name": EXTENSION, "extension": extension}]});
    set_base64(
        &mut entry,
        "certificate-authority-data",
        &server.certificate_authority,
    );

    let mut document = entries_with_issuer(&cluster.name, &entry, "kubectl-gatepass", &cluster.url);
    document["current-context"] = cluster.name.as_str().into();
    let download_source = cluster
        .download_url
        .as_deref()
        .unwrap_or("your platform team");

    let exec = &mut document["users"][0]["user"]["exec"];
    if server.url == cluster.url
        && let Some(args) = exec["args"].as_array_mut()
    {
        args.push(GATEWAY_FLAG.into());
    }
    // kubectl shows this if it does not find the plugin.
    exec["installHint"] = format!(
        "Get kubectl-gatepass from {download_source} and put it in a directory on your PATH."
    )
    .into();

    // By default, the serializer writes long strings as YAML block scalars.
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    Some(
        serde_saphyr::to_string_with_options(&document, options)
            .expect("JSON can be written as YAML"),
    )
}

/// Builds the setup command that each user runs once. It pins the issuer's private CA by hash.
pub fn setup_line(url: &str, ca: Option<&str>) -> String {
    let hash = ca.and_then(ca_hash);
    let hash = hash.map_or(String::new(), |hash| format!(" --ca-hash {hash}"));
    format!("kubectl gatepass setup {}{hash}", argument(url, "URL"))
}

/// Hashes a CA's public key, in the format of `kubeadm join --discovery-token-ca-cert-hash`.
/// The hash of a bundle covers all of its keys, in any order.
pub fn ca_hash(pem: &str) -> Option<String> {
    let mut keys = Vec::new();
    for ca in Certificate::load_pem_chain(pem.as_bytes()).ok()? {
        keys.push(
            ca.tbs_certificate()
                .subject_public_key_info()
                .to_der()
                .ok()?,
        );
    }
    keys.sort();

    let hash = digest(&SHA256, &keys.concat());
    Some(format!("sha256:{}", HEXLOWER.encode(hash.as_ref())))
}

fn set_base64(entry: &mut Value, key: &str, pem: &Option<String>) {
    if let Some(pem) = pem {
        entry[key] = BASE64.encode(pem.as_bytes()).into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_covers_a_bundle_in_any_order() {
        let [old, new] =
            [(); 2].map(|()| rcgen::generate_simple_self_signed([]).unwrap().cert.pem());
        let hash = |cas: &[&str]| ca_hash(&cas.concat()).unwrap();

        assert_eq!(hash(&[&old, &new]), hash(&[&new, &old]));
        assert_ne!(hash(&[&old, &new]), hash(&[&old]));
        assert_ne!(hash(&[&old, &new]), hash(&[&new]));
    }

    #[test]
    fn quotes_ipv6_url() {
        let line = setup_line("https://[fd00::1]:8443", None);
        assert_eq!(line, "kubectl gatepass setup \"https://[fd00::1]:8443\"");
    }
}
