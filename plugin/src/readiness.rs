//! Finds out whether emergency access would work, for the `break-glass` commands and `doctor`.
//!
//! A [`selection`] holds a kit's contexts, and [`targets`] probes their routes.

pub mod selection;
pub mod targets;

use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::os::paths::Paths;
use gatepass_client::text::escape::argument;
use gatepass_client::text::hints::SETUP_HINT;

use crate::break_glass::error::BreakGlassError;
use crate::break_glass::health::{KitHealth, Readiness, Severity, check_offline};
use crate::break_glass::route::Obstacle;
use crate::kubernetes::target::Resolver;
use selection::Selection;
use targets::{KitTarget, KitTargets};

/// Checks the stored kits and probes whether their API servers and gateways accept them.
pub async fn check_online(resolver: Resolver<'_>) -> Result<Vec<KitHealth>, BreakGlassError> {
    let mut reports = check_offline(resolver.paths)?;
    if reports.is_empty() {
        return Ok(reports);
    }

    let selection = Selection::all(resolver);
    for health in &mut reports {
        let Ok(kit) = &health.kit else { continue };
        let kit_arg = argument(&health.path.to_string_lossy(), "KIT");
        let targets = KitTargets::probe(kit, &kit_arg, &selection).await;

        let accepting = targets.all.iter().filter(|target| target.accepts());
        health.readiness = Readiness {
            issuers: accepting
                .filter_map(KitTarget::issuer)
                .map(Into::into)
                .collect(),
            problem: if targets.is_fleet() {
                fleet_problem(&targets, resolver.paths)
            } else {
                cluster_problem(&targets)
            },
            missing_context: targets.missing_context(),
        };
    }
    Ok(reports)
}

fn cluster_problem(targets: &KitTargets<'_>) -> Option<(Severity, Obstacle)> {
    let target = targets.all.iter().find(|target| target.is_required)?;
    let mut problem = target.problem()?.clone();
    problem.remedy += &format!(
        ". If the kit is no longer in use, store any kit that replaces it, and delete {}",
        targets.kit_arg
    );

    // An API server that this machine cannot probe may still work from another network.
    let severity = if target.refuses() {
        Severity::Failed
    } else {
        Severity::Unknown
    };
    Some((severity, problem))
}

/// A fleet kit does not list its clusters, so one gateway that accepts it is enough.
fn fleet_problem(targets: &KitTargets<'_>, paths: &Paths) -> Option<(Severity, Obstacle)> {
    if targets.all.is_empty() {
        let reason = "no cluster is set up on this machine, so no gateway was checked";
        return Some((Severity::Unknown, Obstacle::new(reason, SETUP_HINT)));
    }
    if targets.all.iter().any(KitTarget::accepts) {
        return None;
    }

    let has_context = |url: &str| {
        targets
            .all
            .iter()
            .any(|target| target.issuer() == Some(url))
    };
    let trusted = TrustedIssuersFile::new(paths.state_dir()).all();
    if trusted
        .iter()
        .flatten()
        .any(|issuer| !has_context(&issuer.url))
    {
        let reason = "no gateway in this kubeconfig accepts the kit's certificates, and the other \
                      clusters that this machine knows were not checked";
        let remedy = "repeat the command with a kubeconfig for the fleet's clusters";
        return Some((Severity::Unknown, Obstacle::new(reason, remedy)));
    }

    let reason = "no gateway that this machine knows and can reach accepts the kit's certificates";
    let remedy = format!(
        "for each cluster's reason, run: kubectl gatepass break-glass drill --kit {} \
         --all-contexts",
        targets.kit_arg
    );
    Some((Severity::Failed, Obstacle::new(reason, remedy)))
}
