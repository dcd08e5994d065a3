//! Fuzzes what the plugin reads from files, identity providers and SSH agents. This also covers the
//! issuer's parsers for key sets and agent responses.

use std::sync::LazyLock;

use gatepass_client::exec_credential::ExecInfo;
use gatepass_client::oidc::{Provider, Redirect};
use gatepass_client::text::document;
use gatepass_core::token::id_token::KeySet;
use kubectl_gatepass::Kubeconfig;
use serde_json::{from_value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;
use tokio::runtime::{Builder, Runtime};

use crate::cluster::{FIXTURE, IDP, URL};
use crate::{Target, assert_terminal_safe, to_seeds};

const KUBECONFIG: &str = "# mine
apiVersion: v1
clusters:
- cluster: &here
    server: https://api.test:6443
    extensions:
    - {name: client.authentication.k8s.io/exec, extension: {issuer: 'https://issuer.test', n: 0x10, on: yes}}
  name: \"007\"
contexts:
- {name: prod, context: {cluster: '007', user: me}}
users:
- name: me
  user:
    <<: *here
    token: |
      two
      lines
    exec: {command: kubectl-gatepass, args: [get-credential, --profile=a], env: null, provideClusterInfo: true}
---
more: 1.50
";

/// A kubeconfig, or the value of `KUBERNETES_EXEC_INFO`. `setup` rewrites the kubeconfig, so
/// parsing and writing it must lose no data.
pub(crate) const KUBECONFIGS: Target = Target {
    name: "kubeconfigs",
    seeds: || {
        let cluster = json!({
            "server": "https://api.test",
            "proxy-url": "socks5://a",
            "config": {"issuer": URL},
        });
        let exec_info =
            json!({"apiVersion": "client.authentication.k8s.io/v1", "spec": {"cluster": cluster}});
        let utf16 = format!("\u{feff}{KUBECONFIG}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        vec![KUBECONFIG.into(), utf16, exec_info.to_string().into()]
    },
    run: |input| {
        let Ok(text) = gatepass_text::Reader::LARGE.decode(input) else {
            return;
        };
        let _ = ExecInfo::parse(&text);
        let Ok(mut documents) = document::yaml_documents(&text) else {
            return;
        };
        let _ = Kubeconfig::parse(&text);
        // Empty documents may be dropped.
        documents.retain(|document| !document.is_null());
        if let Ok(yaml) = document::to_yaml(&documents) {
            assert_eq!(
                document::yaml_documents(&yaml).ok(),
                Some(documents),
                "{yaml}"
            );
        }
    },
};

/// An identity provider's discovery document, JWKS or redirect.
pub(crate) const METADATA: Target = Target {
    name: "metadata",
    seeds: || {
        let redirect = "state=s&error=access_denied&error_description=no&iss=x".to_owned();
        let (metadata, keys) = (
            FIXTURE.idp.metadata(&format!("{IDP}/keys")),
            FIXTURE.idp.jwks(),
        );
        to_seeds([metadata.to_string(), keys.to_string(), redirect])
    },
    run: |input| {
        static HTTP: LazyLock<reqwest::Client> = LazyLock::new(|| {
            let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
            let unused_client = reqwest::Client::builder().tls_certs_only([]).build();
            unused_client.expect("a client")
        });
        let _ = KeySet::parse(input);
        if let Some(Err(reason)) =
            Redirect::parse(&String::from_utf8_lossy(input), "s").map(|redirect| redirect.outcome)
        {
            assert_terminal_safe(&reason.to_string());
        }
        let Ok(metadata) = serde_json::from_slice(input) else {
            return;
        };
        let idp = json!({
            "issuer": IDP,
            "clientId": "gatepass",
            "scopes": ["openid"],
            "maxTokenAgeSeconds": 600,
            "flows": [],
            "binding": "required",
        });
        let (pinned, requested) = (from_value(idp.clone()), from_value(idp));
        if let Ok(provider) = Provider::new(&pinned.expect("a provider"), HTTP.clone(), metadata) {
            let redirect = "http://127.0.0.1/callback".parse().expect("a URL");
            let authorization_url = provider
                .authorize(&redirect, "nonce", &requested.expect("a provider"))
                .url;
            // The plugin opens this URL, and another scheme could start a local program.
            assert_eq!(authorization_url.scheme(), "https");
        }
    },
};

/// The bytes that an SSH agent sends.
pub(crate) const AGENT_RESPONSES: Target = Target {
    name: "agent-responses",
    seeds: || {
        let ssh_string = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes(), bytes].concat();
        let ssh_string_list = |parts: &[&[u8]]| {
            ssh_string(
                &parts
                    .iter()
                    .flat_map(|part| ssh_string(part))
                    .collect::<Vec<_>>(),
            )
        };
        let key_type = b"ecdsa-sha2-nistp256";
        let keys = [
            vec![12, 0, 0, 0, 1],
            ssh_string_list(&[key_type, b"nistp256", &[4; 65]]),
            ssh_string(b"card"),
        ];
        let signature = [
            vec![14],
            ssh_string_list(&[key_type, &ssh_string_list(&[&[1; 32], &[2; 31]])[4..]]),
        ];
        vec![ssh_string(&keys.concat()), ssh_string(&signature.concat())]
    },
    run: |input| {
        static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
            Builder::new_current_thread()
                .enable_io()
                .build()
                .expect("a runtime")
        });
        let dir = tempfile::tempdir().expect("a temporary directory");
        let socket = dir.path().join("agent");
        RUNTIME.block_on(async {
            let agent = UnixListener::bind(&socket).expect("the socket path is unused");
            let respond = async || {
                let (mut client, _) = agent.accept().await?;
                client.write_all(input).await?;
                client.shutdown().await?;
                client.read_to_end(&mut Vec::new()).await
            };
            let (keys, _) = tokio::join!(gatepass_agent::keys(&socket), respond());
            let mut points = keys.into_iter().flatten().filter_map(|key| key.point);
            assert!(points.all(|point| matches!(point.len(), 65 | 97)));
            let _ = tokio::join!(
                gatepass_agent::sign(&socket, &[4; 65], b"message"),
                respond()
            );
        });
    },
};
