//! The result of the *Revoke* and *Block* buttons. The form redirects to a link that names the new
//! revocation, so a reload repeats nothing, and shows what has become of it.

use gatepass_api::revocation::status::Status;
use gatepass_api::revocation::verdict::{AccountReport, Report, Verdict, undo_command};
use gatepass_api::revocation::{Revocation, RevocationSpec};
use gatepass_core::token::marker::MacDomain;
use serde::{Deserialize, Serialize};

use crate::routes::page::sentence;
use crate::routes::web::browser_request::BrowserRequest;

/// The query parameter that has a [`CreatedRevocation`].
pub(super) const PARAMETER: &str = "result";

/// A revocation that a browser session has created. It has a MAC, or a link could tell an operator
/// that a user is out, or which command to run.
#[derive(Deserialize, Serialize)]
pub(super) struct CreatedRevocation {
    pub(super) session: String,
    pub(super) name: String,
    pub(super) spec: RevocationSpec,
}

/// What the page says about a [`CreatedRevocation`].
pub(super) struct ActionResult {
    pub(super) title: String,
    pub(super) is_success: bool,
    pub(super) sentences: Vec<String>,
    pub(super) undo: Option<String>,
}

impl CreatedRevocation {
    pub(super) fn encode(&self, browser: &BrowserRequest) -> String {
        let cluster = browser.cluster();
        cluster.encode_with_mac(MacDomain::RevocationResult, self)
    }

    /// Reads the revocation in the request's link, if `session` has created it.
    pub(super) fn decode(browser: &BrowserRequest, session: &str) -> Option<Self> {
        let encoded = browser.field(PARAMETER);
        let cluster = browser.cluster();
        let stored: Self = cluster.decode_with_mac(MacDomain::RevocationResult, &encoded)?;
        (stored.session == session).then_some(stored)
    }

    /// `status` is `None` if the object no longer exists.
    pub(super) fn describe(self, status: Result<Option<Status>, String>) -> ActionResult {
        let Self { name, spec, .. } = self;
        let user = spec.target.value();
        let title = if spec.block_issuance {
            format!("Block of {user}")
        } else {
            format!("Revocation of {user}")
        };

        let Some(status) = status.transpose() else {
            return ActionResult {
                title,
                is_success: false,
                sentences: vec![format!("The revocation {name} has been deleted.")],
                undo: None,
            };
        };

        let undo = Some(undo_command(&[&name]));
        let is_block = spec.block_issuance;
        let statuses = Vec::from_iter(status.clone());
        let mut report = Report::new(&[Revocation::new(name, spec)], &statuses, &[], false);
        if let Err(why) = status {
            report.verdict = Verdict::Unconfirmed(format!("its status cannot be read: {why}"));
        }

        ActionResult {
            title,
            is_success: report.verdict == Verdict::Revoked && report.enforcement_warning.is_none(),
            sentences: sentences(report, is_block),
            undo,
        }
    }
}

fn sentences(report: Report, is_block: bool) -> Vec<String> {
    let next = match report.verdict {
        Verdict::Revoked if is_block => "New logins are blocked.",
        Verdict::Revoked => "New logins are allowed again after one minute.",
        Verdict::ProbablyMissed(_) => "Unless that is another user, revoke that name too.",
        Verdict::NotSeen(_) | Verdict::Unconfirmed(_) | Verdict::Refused(_) => {
            "The revocation is stored."
        }
    };
    let mut sentences = vec![sentence(&report.describe()), next.to_owned()];
    if !report.verdict.is_enforced() {
        return sentences;
    }

    sentences.extend(report.enforcement_warning);
    match report.account_report {
        AccountReport::Notes(notes) => sentences.extend(notes),
        AccountReport::Warning(warning) => sentences.push(sentence(warning)),
    }
    sentences.extend(report.open_streams);
    sentences
}
