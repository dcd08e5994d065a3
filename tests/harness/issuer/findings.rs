//! Reads findings from the issuer's log. A finding reports that an unexpected, revoked or
//! break-glass certificate was used.

use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use crate::issuer::Issuer;
use crate::net::pki::{self, Identity};

/// Sets `audit.expected`, so that the issuer reports certificates with other usernames or groups.
pub fn set_expected_users(config: &mut Value) {
    config["audit"]["expected"] = json!({"usernames": ["alice", "bob"], "groups": ["dev", "ops"]});
}

/// Returns a certificate's credential ID in the API server's format.
pub fn credential_id(identity: &Identity) -> String {
    let der = pki::openssl_bytes(&["x509", "-outform", "der"], &identity.certificate);
    format!("X509SHA256={}", HEXLOWER.encode(&fakes::sha256(der)))
}

/// Returns the log records of findings, in order, except those about the test cluster's
/// administrator.
pub fn findings(issuer: &Issuer) -> Vec<Value> {
    let log = issuer.log();
    let records = log
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    records
        .filter(|record| record["finding"].is_string() && record["user"] != "test-admin")
        .collect()
}

/// Returns the sorted names of the findings for a credential.
pub fn findings_for(issuer: &Issuer, id: &str) -> Vec<String> {
    let mut names: Vec<_> = findings(issuer)
        .iter()
        .filter(|record| record["credential_id"] == id)
        .map(|record| record["finding"].as_str().expect("a name").to_owned())
        .collect();
    names.sort_unstable();
    names
}
