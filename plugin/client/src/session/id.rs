//! Derives a session ID as an issuer does (`issuer/api/PROTOCOL.md`). The plugin needs the IDs of
//! sessions whose credentials it no longer has.

use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::BASE32_NOPAD;

pub(super) fn session_id(cluster_id: &str, provider: &str, subject: &str, nonce: &str) -> String {
    let subject_id = hash(&[provider, subject]);
    let login_id = hash(&[cluster_id, provider, subject, nonce]);
    format!("{subject_id}-{login_id}")
}

fn hash(fields: &[&str]) -> String {
    let mut context = Context::new(&SHA256);
    for field in fields {
        let length = u32::try_from(field.len()).expect("a field is far shorter than 4 GiB");
        context.update(&length.to_be_bytes());
        context.update(field.as_bytes());
    }
    BASE32_NOPAD
        .encode(&context.finish().as_ref()[..16])
        .to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_the_test_vector_of_the_protocol() {
        let nonce = "n-0S6_WzA2MjZ0t1c2VyLWNvbW1pdG1lbnQtaGVyZQ";

        assert_eq!(
            session_id("cluster-1", "https://idp.test", "subject-1", nonce),
            "wgpt3ylysjjcwdof44ls52t7nq-nhrfgzxfee7glty55p4hlz7qhi"
        );
    }
}
