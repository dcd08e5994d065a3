//! The files that the kube-apiserver flags refer to.

use super::OutputFile;
use super::cluster::Cluster;
use crate::cli::InitArgs;

const AUTHORIZATION: &str = include_str!("../../../../deploy/chart/apiserver/authorization.yaml");
const AUDIT_POLICY: &str = include_str!("../../../../deploy/chart/apiserver/audit-policy.yaml");
/// The default of `--apiserver-dir`, as it appears in the embedded files.
const DEFAULT_DIRECTORY: &str = "/etc/kubernetes/gatepass";

/// Returns the authorization configuration and the audit policy.
///
/// API servers older than 1.34 fail to start with the keys `cacheAuthorizedRequests` and
/// `cacheUnauthorizedRequests`. If the cluster's version is unknown, `authorization.yaml` is
/// written with these keys and `authorization-1.32.yaml` without them.
///
/// The `client-ca.crt` bundle is not among these files: the operator assembles it on the control
/// plane nodes. If it were built here, anyone with write access to the ConfigMap in which
/// Kubernetes publishes client CAs could add a CA to it.
pub(super) fn files(options: &InitArgs, cluster: Option<&Cluster>) -> Vec<OutputFile> {
    let is_before_1_34 = cluster.is_some_and(|cluster| cluster.minor_version < 34);
    let mut files = vec![
        OutputFile::public(
            "apiserver/authorization.yaml",
            authorization_config(options, is_before_1_34),
        ),
        OutputFile::public("apiserver/audit-policy.yaml", AUDIT_POLICY.to_owned()),
    ];
    if cluster.is_none() {
        let legacy_config = authorization_config(options, true);
        files.push(OutputFile::public(
            "apiserver/authorization-1.32.yaml",
            legacy_config,
        ));
    }
    files
}

fn authorization_config(options: &InitArgs, is_before_1_34: bool) -> String {
    let lines = AUTHORIZATION.split_inclusive('\n');
    // The substring matches both `cacheAuthorizedRequests` and `cacheUnauthorizedRequests`.
    let supported_lines = lines.filter(|line| !is_before_1_34 || !line.contains("orizedRequests:"));
    let text = supported_lines.collect::<String>();
    text.replace(
        DEFAULT_DIRECTORY,
        &options.apiserver_dir.display().to_string(),
    )
}
