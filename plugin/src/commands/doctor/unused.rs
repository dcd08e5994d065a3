//! Trusted issuers that no context uses, as after a cluster was removed. Their failures are only
//! warnings. They are still checked, because another kubeconfig may use them.

use std::collections::BTreeSet;

use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::text::escape;

use super::{CheckResult, CheckStatus};
use crate::kubernetes::context::Contexts;

pub(super) struct UnusedIssuers {
    urls: BTreeSet<String>,
}

impl UnusedIssuers {
    /// Without a readable kubeconfig, every issuer may be in use.
    pub(super) fn find(trusted: &[TrustedIssuer], contexts: &Contexts) -> Self {
        let urls = trusted.iter().map(|issuer| issuer.url.clone());
        let is_unused = |url: &String| contexts.are_known && !may_use(contexts, url);
        Self {
            urls: urls.filter(is_unused).collect(),
        }
    }

    /// Turns a failure into a warning if it affects only unused issuers.
    pub(super) fn downgrade<'a>(
        &self,
        result: CheckResult,
        affected: impl IntoIterator<Item = &'a TrustedIssuer>,
    ) -> CheckResult {
        let urls: Vec<_> = affected.into_iter().map(|issuer| &issuer.url).collect();
        let is_in_use = urls.iter().any(|url| !self.urls.contains(*url));
        if is_in_use || result.state != CheckStatus::Failed {
            return result;
        }

        let url = match urls[..] {
            [url] => escape::argument(url, "URL"),
            _ => "URL".into(),
        };
        let otherwise = result
            .hint
            .map(|hint| format!("; otherwise, {hint}"))
            .unwrap_or_default();
        CheckResult {
            check: result.check,
            state: CheckStatus::Warning,
            message: format!("{} (no context in the kubeconfig uses it)", result.message),
            hint: Some(format!(
                "if the cluster is gone, forget it, which also logs you out of the clusters that \
                 share its session: kubectl gatepass logout {url} --forget{otherwise}"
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
