//! Trusted issuers that no context uses, as after a cluster was removed. Their failures are only
//! warnings. They are still checked, because another kubeconfig may use them.

use std::collections::BTreeSet;

use gatepass_client::config::trusted_issuers::{TrustedIssuer, TrustedIssuersFile};
use gatepass_client::os::paths::Paths;
use gatepass_client::text::escape;

use super::{CheckResult, CheckStatus};
use crate::commands::context::Contexts;

pub(super) struct UnusedIssuers {
    urls: BTreeSet<String>,
    file: TrustedIssuersFile,
}

impl UnusedIssuers {
    /// Without a readable kubeconfig, every issuer may be in use.
    pub(super) fn find(trusted: &[TrustedIssuer], contexts: &Contexts, paths: &Paths) -> Self {
        let urls = trusted.iter().map(|issuer| issuer.url.clone());
        let is_unused = |url: &String| contexts.are_known && !may_use(contexts, url);
        Self {
            urls: urls.filter(is_unused).collect(),
            file: TrustedIssuersFile::new(paths.state_dir()),
        }
    }

    /// Turns a failure into a warning if it affects only unused issuers.
    pub(super) fn downgrade<'a>(
        &self,
        result: CheckResult,
        affected: impl IntoIterator<Item = &'a TrustedIssuer>,
    ) -> CheckResult {
        let is_in_use = affected
            .into_iter()
            .any(|issuer| !self.urls.contains(&issuer.url));
        if is_in_use || result.state != CheckStatus::Failed {
            return result;
        }

        let path = escape::path(self.file.path());
        let otherwise = result
            .hint
            .map(|hint| format!("; otherwise, {hint}"))
            .unwrap_or_default();
        CheckResult {
            check: result.check,
            state: CheckStatus::Warning,
            message: format!("{} (no context in the kubeconfig uses it)", result.message),
            hint: Some(format!(
                "if the cluster is gone, remove its entry from {path}{otherwise}"
            )),
        }
    }
}

/// A context that names no issuer may get any of them from the environment.
fn may_use(contexts: &Contexts, url: &str) -> bool {
    contexts
        .targets()
        .any(|(_, target)| target.issuer().is_none_or(|issuer| issuer == url))
}
