//! Reports each route of a kit before a ceremony, after `open` and after a drill, and decides
//! whether the command succeeds.

use std::cell::RefCell;

use gatepass_client::error::Error;
use gatepass_client::os::runtime::block_on;
use gatepass_client::os::terminal::DeferredUi;
use gatepass_client::text::escape::{Escaped, argument};

use super::BreakGlassContext;
use super::rbac::BindingCheck;
use crate::break_glass::error::BreakGlassError;
use crate::break_glass::evidence::{Access, Evidence, RequestError};
use crate::break_glass::kits::KitStore;
use crate::break_glass::kubeconfig_entry;
use crate::break_glass::route::{Acceptance, Obstacle};
use crate::credential::invocation::Services;
use crate::parallel::{for_each_cluster, for_each_cluster_up_to};
use crate::readiness::targets::{KitTarget, KitTargets};

const MAX_KUBECTL_PROCESSES: usize = 8;

/// What to report about one route.
type RouteOutcome = Result<String, Obstacle>;

/// Prints whether each route would accept the certificate.
pub(super) fn print_probes(targets: &KitTargets<'_>, ctx: &BreakGlassContext<'_>) {
    let outcomes: Vec<_> = targets.all.iter().map(probe_outcome).collect();
    ctx.terminal.say("Routes:");
    print(targets, &outcomes, ctx);
}

/// Names the other stored kits if no route accepts this one.
pub(super) fn suggest_other_kits(targets: &KitTargets<'_>, ctx: &BreakGlassContext<'_>) {
    if targets.all.iter().any(KitTarget::accepts) {
        return;
    }

    let kits = KitStore::new(ctx.paths);
    for kit in kits.alternatives_to(targets.kit) {
        ctx.terminal.say(&format!(
            "Another kit on this machine may work: {}\n  to try it, repeat the command with: \
             --kit {}",
            kits.describe(&kit),
            kits.argument(kit.hash())
        ));
    }
}

fn probe_outcome(target: &KitTarget<'_>) -> RouteOutcome {
    let route = target.route.as_ref().map_err(Clone::clone)?;
    match route.verdict.problem() {
        Some(problem) => Err(problem.clone()),
        None => Ok(format!(
            "ready: the {} accepts the kit's certificates",
            route.noun()
        )),
    }
}

/// Reports whether a real certificate would have granted access.
pub(super) fn finish_drill(
    targets: &KitTargets<'_>,
    ctx: &BreakGlassContext<'_>,
) -> Result<(), Error> {
    let bindings = BindingCheck::new(targets, ctx);
    let check = async |target: &KitTarget<'_>| {
        let probe = probe_outcome(target);
        let is_reachable = target.accepts() || target.has_responded();
        if !(target.is_required && is_reachable) {
            return probe;
        }

        // Report both problems at once, because each drill needs the holders.
        match (probe, bindings.check(target).await) {
            (Ok(ready), Ok(permissions)) => Ok(format!("{ready}\npermissions: {permissions}")),
            (Err(route), Err(binding)) => Err(route.and(&binding)),
            (Err(problem), Ok(_)) | (Ok(_), Err(problem)) => Err(problem),
        }
    };
    let outcomes = block_on(for_each_cluster_up_to(
        MAX_KUBECTL_PROCESSES,
        &targets.all,
        check,
    ))?;
    bindings.finish();

    print(targets, &outcomes, ctx);
    if let Some(Obstacle { reason, remedy }) = targets.missing_context() {
        ctx.terminal
            .say(&format!("WARNING: {reason}\n  next: {remedy}"));
    }

    let failures = failures(targets, &outcomes);
    let Some(Obstacle { reason, remedy }) = failures.first().cloned() else {
        return Ok(());
    };
    if targets.is_fleet() {
        let failed = failures.len();
        let total = outcomes.len();
        return Err(BreakGlassError::FleetNotReady { failed, total }.into());
    }
    Err(BreakGlassError::NotReady { reason, remedy }.into())
}

/// Tries the open session by each route, and sends the evidence to the gateways. Also returns the
/// URLs of those that have recorded it.
pub(super) fn try_routes(
    targets: &KitTargets<'_>,
    evidence: &Evidence<'_>,
) -> Result<(Vec<RouteOutcome>, Vec<String>), Error> {
    let recorded_by = RefCell::new(Vec::new());
    let try_route = async |target: &KitTarget<'_>| {
        let route = target.route.as_ref().map_err(Clone::clone)?;
        let namespace = target.context.and_then(|context| context.namespace());
        let access = evidence.check_access(route, namespace);
        if !route.is_gateway {
            return open_outcome(&route.verdict, access.await, None);
        }

        let (access, record) = tokio::join!(access, evidence.send(route));
        if record.is_ok() {
            recorded_by.borrow_mut().push(route.endpoint.url.clone());
        }
        open_outcome(&route.verdict, access, Some(record))
    };

    let outcomes = block_on(for_each_cluster(&targets.all, try_route))?;
    Ok((outcomes, recorded_by.take()))
}

/// Prints the outcomes of [`try_routes`], and a command that uses the session.
pub(super) fn finish_open(
    targets: &KitTargets<'_>,
    mut outcomes: Vec<RouteOutcome>,
    ctx: &BreakGlassContext<'_>,
) -> Result<(), Error> {
    let command = first_working_command(targets, &mut outcomes, ctx);

    ctx.terminal.say(if targets.is_fleet() {
        "\nClusters:"
    } else {
        "\nRoutes:"
    });
    print(targets, &outcomes, ctx);
    if let Some(command) = &command {
        ctx.terminal.say(&format!(
            "\nTo use the session, run kubectl like this:\n  {command}"
        ));
    }

    let failures = failures(targets, &outcomes);
    let Some(Obstacle { reason, remedy }) = failures.first().cloned() else {
        return Ok(());
    };
    if targets.is_fleet() {
        let failed = failures.len();
        let total = outcomes.len();
        return Err(BreakGlassError::FleetIncomplete { failed, total }.into());
    }
    if command.is_some() {
        return Ok(());
    }

    let required = targets.all.iter().find(|target| target.is_required);
    if let Some(Ok(command)) = required.map(|target| kubectl_command(target, targets, ctx)) {
        ctx.terminal.say(&format!(
            "\nOnce the problem is fixed, try this without a new ceremony:\n  {command}"
        ));
    }
    Err(BreakGlassError::NoAccess { reason, remedy }.into())
}

/// A missing record is not a failure, because the user still has access.
fn open_outcome(
    probe: &Acceptance,
    access: Result<Access, RequestError>,
    record: Option<Result<(), RequestError>>,
) -> RouteOutcome {
    let access = access.map_err(|error| match error {
        RequestError::NoPermissions | RequestError::UnknownPermissions(_) => error.into(),
        _ => probe.problem().cloned().unwrap_or_else(|| error.into()),
    })?;

    let outcome = match record {
        None => "open".into(),
        Some(Ok(())) => "open; its audit log has the reason and the holders".into(),
        Some(Err(error)) => {
            format!("open; WARNING: its audit log may lack the reason and the holders: {error}")
        }
    };
    Ok(match access {
        Access::Reviewed => outcome,
        Access::WithoutReview(error) => format!(
            "{outcome}\nWARNING: reads work, but `auth whoami` and writes may fail, as an access \
             review did: {error}"
        ),
    })
}

/// Also turns the outcome of an open route into a failure if kubectl cannot use that route.
fn first_working_command(
    targets: &KitTargets<'_>,
    outcomes: &mut [RouteOutcome],
    ctx: &BreakGlassContext<'_>,
) -> Option<String> {
    for (target, outcome) in targets.all.iter().zip(outcomes) {
        if outcome.is_err() {
            continue;
        }
        if !gets_certificate(target, ctx) {
            *outcome = Err(Obstacle::new(
                "the server accepts the session, but kubectl does not get its certificate in this \
                 context",
                "kubectl gatepass doctor",
            ));
            continue;
        }

        match kubectl_command(target, targets, ctx) {
            Ok(command) => return Some(command),
            Err(problem) => *outcome = Err(problem),
        }
    }
    None
}

/// Asks the code that serves kubectl whether the context gets an emergency certificate.
fn gets_certificate(target: &KitTarget<'_>, ctx: &BreakGlassContext<'_>) -> bool {
    let Some(invocation) = target.context.and_then(|context| context.invocation()) else {
        return true;
    };

    let store = ctx.settings.store(ctx.paths);
    let services = Services {
        paths: ctx.paths,
        store: store.as_ref(),
        clock: ctx.clock,
        ui: &DeferredUi::new(false),
    };
    invocation.emergency_credential(services).is_some()
}

/// For the kit's own server, this writes the kubeconfig that the command needs.
fn kubectl_command(
    target: &KitTarget<'_>,
    targets: &KitTargets<'_>,
    ctx: &BreakGlassContext<'_>,
) -> Result<String, Obstacle> {
    if target.context.is_some() {
        return Ok(format!(
            "kubectl --context={} auth whoami",
            argument(target.name, "CONTEXT")
        ));
    }

    let path = kubeconfig_entry::save(targets.kit, ctx.paths).map_err(|error| {
        Obstacle::new(error.to_string(), kubeconfig_entry::remedy(targets.kit_arg))
    })?;
    let path = argument(&path.to_string_lossy(), "FILE");
    Ok(format!("kubectl --kubeconfig={path} auth whoami"))
}

/// The problems of the required routes.
fn failures(targets: &KitTargets<'_>, outcomes: &[RouteOutcome]) -> Vec<Obstacle> {
    let required = targets
        .all
        .iter()
        .zip(outcomes)
        .filter(|(target, _)| target.is_required);
    required
        .filter_map(|(_, outcome)| outcome.clone().err())
        .collect()
}

fn print(targets: &KitTargets<'_>, outcomes: &[RouteOutcome], ctx: &BreakGlassContext<'_>) {
    for (target, outcome) in targets.all.iter().zip(outcomes) {
        let label = if target.is_required { "FAILS" } else { "NOTE" };
        let text = match outcome {
            Ok(text) => text.clone(),
            Err(Obstacle { reason, remedy }) => format!("{label}: {reason}\nnext: {remedy}"),
        };
        let name = match target.context {
            Some(_) => Escaped(target.name).to_string(),
            None => format!("{} (from the kit, without a context)", Escaped(target.name)),
        };
        ctx.terminal.print_table(&[(&name, text)]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_access_is_a_failure() {
        let unrecorded = open_outcome(
            &Acceptance::Accepts,
            Ok(Access::Reviewed),
            Some(Err(RequestError::Timeout)),
        );
        assert!(unrecorded.unwrap().contains("WARNING"));

        let reason = open_outcome(
            &Acceptance::Accepts,
            Err(RequestError::Timeout),
            Some(Ok(())),
        )
        .unwrap_err()
        .reason;
        assert!(reason.contains("did not respond in time"), "{reason}");

        let refused = Acceptance::Refuses(Obstacle::new("down", ""));
        assert!(
            open_outcome(&refused, Ok(Access::Reviewed), Some(Ok(()))).is_ok(),
            "the gateway has recovered"
        );
    }
}
