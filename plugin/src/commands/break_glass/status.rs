//! `status`: shows the kits on this machine, their problems, and the open emergency sessions.

use std::collections::BTreeMap;
use std::io::Write;

use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::request::format_time;
use gatepass_client::error::Error;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::runtime::block_on;
use gatepass_client::text::escape::{self, Escaped};
use gatepass_terminal::{Screen, Tone};
use serde_json::json;
use time::OffsetDateTime;

use super::BreakGlassContext;
use crate::break_glass::health::{KitHealth, Severity};
use crate::break_glass::session::{EmergencySessionStore, EmergencySessions};
use crate::cli::break_glass::KitStatusArgs;
use crate::error::ChecksFailed;
use crate::output;
use crate::readiness::check_online;

/// Prints the kits, their holders' last drills, and the emergency sessions.
pub(super) fn status(
    args: &KitStatusArgs,
    ctx: &BreakGlassContext<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let now = ctx.clock.now();
    let kit_statuses = block_on(check_online(ctx.resolver()))??;
    let sessions = EmergencySessionStore::new(ctx.paths).list(now);

    let value = json!({
        "kits": kit_statuses.iter().map(|health| json!({
            "file": health.path,
            "cluster": health.kit.as_ref().ok().map(|kit| &kit.payload().cluster),
            "gateways": fleet_gateways(health),
            "words": health.kit.as_ref().ok().map(|kit| kit.words().to_string()),
            "threshold": health.kit.as_ref().ok().map(Kit::threshold),
            "lastDrills": health.kit.as_ref().map(|kit| {
                let drill_entry = |name| (name, health.drills.get(name).map(|time| format_time(*time)));
                kit.holders().map(|(_, name)| drill_entry(name)).collect::<BTreeMap<_, _>>()
            }).unwrap_or_default(),
            "faults": health.findings(now),
        })).collect::<Vec<_>>(),
        "windows": sessions.open.iter().map(|session| json!({
            "cluster": session.cluster,
            "issuers": session.issuers,
            "who": session.who,
            "credentialId": session.credential_id,
            "until": format_time(session.not_after),
        })).collect::<Vec<_>>(),
        "notes": sessions.warnings,
    });
    output::print(args.output, &value, out, |out| {
        writeln!(
            out,
            "{}",
            render_text(&kit_statuses, &sessions, ctx.paths, now).trim_end()
        )
    })?;

    let findings = kit_statuses.iter().flat_map(|health| health.findings(now));
    match findings
        .filter(|finding| finding.severity == Severity::Failed)
        .count()
    {
        0 => Ok(()),
        failed => Err(ChecksFailed(failed).into()),
    }
}

/// The gateways that accept a fleet kit. `None` for other kits.
fn fleet_gateways(health: &KitHealth) -> Option<Vec<&str>> {
    let is_fleet = health.kit.as_ref().is_ok_and(|kit| kit.payload().fleet);
    is_fleet.then(|| {
        health
            .readiness
            .issuers
            .iter()
            .map(String::as_str)
            .collect()
    })
}

fn colored_label(severity: Severity) -> String {
    let tone = match severity {
        Severity::Failed => Tone::Failure,
        Severity::Warning => Tone::Warning,
        Severity::Unknown => Tone::Emphasis,
    };
    let label = format!("{:<11}", severity.label());
    Screen::stdout().unwrap_or_default().paint(tone, &label)
}

fn render_text(
    kit_statuses: &[KitHealth],
    sessions: &EmergencySessions,
    paths: &Paths,
    now: OffsetDateTime,
) -> String {
    let mut lines = Vec::new();
    if kit_statuses.is_empty() {
        lines.push(
            "No break-glass kit is stored on this machine. Create one with `kubectl gatepass \
             break-glass init`, or store a copy with `kubectl gatepass break-glass verify KIT \
             --keep`."
                .to_owned(),
        );
    }

    for health in kit_statuses {
        lines.push(format!("kit  {}", escape::path(&health.path)));
        if let Ok(kit) = &health.kit {
            let label = if kit.payload().fleet {
                "fleet"
            } else {
                "cluster"
            };
            lines.push(format!("  {label:<11} {}", Escaped(&kit.payload().cluster)));
            for url in fleet_gateways(health).into_iter().flatten() {
                lines.push(format!("  accepted by {}", Escaped(url)));
            }
            lines.push(format!("  algorithm   {}", kit.algorithm()));
            lines.push(format!("  CA ID       {}", kit.ca_id()));
            lines.push(format!("  kit hash    {:.8}", kit.hash().to_string()));
            lines.push(format!("  words       {}", kit.words()));
            lines.push(format!(
                "  quorum      {} of {}",
                kit.threshold(),
                kit.payload().holders.len()
            ));
            for (_, name) in kit.holders() {
                let last_drill = health
                    .drills
                    .get(name)
                    .map(|time| format!("last drill {} UTC", format_time(*time)));
                let last_drill =
                    last_drill.unwrap_or_else(|| "no drill recorded on this machine".into());
                lines.push(format!("    {:<12} {last_drill}", name.as_str()));
            }
        }
        for finding in health.findings_for_report(paths, now) {
            lines.push(format!(
                "  {} {}",
                colored_label(finding.severity),
                escape::message(&finding.message)
            ));
            lines.push(format!("    next:     {}", finding.remedy));
        }
    }

    for session in &sessions.open {
        lines.push(format!(
            "emergency session OPEN  {} as break-glass:{} until {} UTC\n  credential ID {}",
            Escaped(&session.cluster),
            Escaped(&session.who),
            format_time(session.not_after),
            session.credential_id
        ));
        for issuer in session.issuers.to_vec() {
            lines.push(format!("  valid at      {issuer}"));
        }
    }
    if sessions.open.is_empty() {
        lines.push("No emergency session is open.".into());
    }

    for warning in &sessions.warnings {
        lines.push(format!("NOTE  {}", escape::message(warning)));
    }
    lines.join("\n")
}
