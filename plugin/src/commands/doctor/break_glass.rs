//! Checks that the stored break-glass kits are usable, and reports open emergency sessions.

use gatepass_break_glass::kit::Kit;
use gatepass_client::os::paths::Paths;
use gatepass_client::text::escape::Escaped;
use time::OffsetDateTime;

use super::CheckResult;
use crate::break_glass::health::{KitHealth, Severity};
use crate::break_glass::session::EmergencySessions;

const CHECK: &str = "break-glass";

/// Returns no results if this machine has neither a kit nor an emergency session.
pub(super) fn check(
    kit_statuses: &[KitHealth],
    sessions: &EmergencySessions,
    paths: &Paths,
    now: OffsetDateTime,
) -> Vec<CheckResult> {
    let mut results = Vec::new();
    for warning in &sessions.warnings {
        results.push(CheckResult::warning(
            CHECK,
            warning.as_str(),
            "kubectl gatepass break-glass status",
        ));
    }

    for session in &sessions.open {
        results.push(CheckResult::warning(
            CHECK,
            session.announcement(),
            "when you no longer need it, run: kubectl gatepass break-glass close",
        ));
    }

    for health in kit_statuses {
        let findings = health.findings_for_report(paths, now);
        if let Ok(kit) = &health.kit {
            match health.readiness.missing_context.clone() {
                Some(problem) => {
                    results.push(CheckResult::warning(CHECK, problem.reason, problem.remedy))
                }
                None if findings.is_empty() => {
                    let mut message = format!("{} is ready", name_kit(kit, kit_statuses));
                    if kit.payload().fleet {
                        message +=
                            " at the gateways that `kubectl gatepass break-glass status` lists";
                    }
                    results.push(CheckResult::ok(CHECK, message));
                }
                None => {}
            }
        }

        results.extend(findings.into_iter().map(|finding| match finding.severity {
            Severity::Failed => CheckResult::failed(CHECK, finding.message, finding.remedy),
            Severity::Warning => CheckResult::warning(CHECK, finding.message, finding.remedy),
            Severity::Unknown => {
                CheckResult::unknown(CHECK, finding.message, Some(&finding.remedy))
            }
        }));
    }

    results
}

/// While a kit is being replaced, its cluster has two.
fn name_kit(kit: &Kit, all: &[KitHealth]) -> String {
    let cluster = &kit.payload().cluster;
    let kits = all.iter().filter_map(|health| health.kit.as_ref().ok());
    let count = kits
        .filter(|other| other.payload().cluster == *cluster)
        .count();

    let cluster = Escaped(cluster);
    if count == 1 {
        return format!("the kit for {cluster}");
    }
    format!(
        "the kit for {cluster} ({}, CA ID {})",
        kit.algorithm(),
        kit.ca_id()
    )
}
