//! `open` and `drill`: the requester's side of a ceremony.

use std::collections::VecDeque;
use std::io::Write;

use data_encoding::BASE64;
use gatepass_break_glass::armor::Armored;
use gatepass_break_glass::certificate::{LIFETIMES, USER_PREFIX};
use gatepass_break_glass::event::Event;
use gatepass_break_glass::grant::Grant;
use gatepass_break_glass::issuers::Issuers;
use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::name::{Name, Reason};
use gatepass_break_glass::request::{Request, RequestKind, format_time};
use gatepass_ceremony::approver::HolderResponse;
use gatepass_ceremony::requester::{Ceremony, CeremonyError, NextStep};
use gatepass_ceremony::share::Share;
use gatepass_client::error::{Error, with_hint};
use gatepass_client::keys::CredentialKey;
use gatepass_client::os::paths::create_private_dir;
use gatepass_client::os::runtime::block_on;
use gatepass_client::store::Store;
use gatepass_client::text::escape::{self, Escaped};
use rand_core::OsRng;
use serde_json::json;
use time::Duration;
use zeroize::Zeroizing;

use super::selection;
use super::{BreakGlassContext, close, outcomes};
use crate::break_glass::error::BreakGlassError;
use crate::break_glass::evidence::Evidence;
use crate::break_glass::files::check_writable;
use crate::break_glass::kits::KitStore;
use crate::break_glass::route::ProbedRoute;
use crate::break_glass::session::{
    EmergencySession, EmergencySessionError, EmergencySessionStore, UnsentEvidence,
};
use crate::break_glass::shares;
use crate::cli::break_glass::{CeremonyArgs, DrillArgs, OpenArgs};
use crate::readiness::selection::Selection;
use crate::readiness::targets::KitTargets;

/// How long one silent gateway may delay an emergency in a fleet.
const FLEET_PROBE_LIMIT: std::time::Duration = std::time::Duration::from_secs(5);

/// Requests a certificate from a quorum and opens an emergency session with it.
pub(super) fn open(
    args: &OpenArgs,
    ctx: &BreakGlassContext<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let terminal = &ctx.terminal;
    let (kit, selection) = selection::select(&args.ceremony, &args.clusters, ctx)?;
    let kit_arg = kit_argument(&kit, &args.ceremony, ctx);
    let requester = ctx.participant_name(args.ceremony.by.as_deref())?;
    let reason = parse_reason(&args.reason)?;
    let seconds = u32::try_from(args.duration.whole_seconds()).unwrap_or_default();
    if !LIFETIMES.contains(&args.duration) {
        return Err(BreakGlassError::Usage("--for must be between 10m and 1h".into()).into());
    }

    let limit = kit.payload().fleet.then_some(FLEET_PROBE_LIMIT);
    let (mut targets, offset) = probe(limit, &kit, &kit_arg, &selection, ctx)?;
    let issuers = targets.issuers()?;
    outcomes::print_probes(&targets, ctx);
    outcomes::suggest_other_kits(&targets, ctx);
    let question =
        "The certificate would not grant access now: no route is ready. Ask the quorum anyway?";
    if targets.is_blocked() && !terminal.prompt_yes_no(question)? {
        return Err(BreakGlassError::Declined.into());
    }

    let previous_sessions = confirm_replacement(&kit, &issuers, ctx)?;

    let key = CredentialKey::generate_for(kit.algorithm().requester_key())?;
    let kind = RequestKind::Certificate {
        reason,
        seconds,
        key: BASE64.encode(key.public_point()),
    };
    let proposal = Proposal {
        requester: &requester,
        kind,
        issuers,
        offset,
    };
    let probes = targets.resume_probes();
    let grant = run_ceremony(&kit, &proposal, &args.ceremony, ctx, out)?;

    let certificate = grant
        .certificate
        .as_ref()
        .expect("a certificate was requested");
    let mut session = EmergencySession::new(
        &kit,
        requester.as_str(),
        &certificate.pem,
        ctx.clock.now(),
        offset,
    )?;
    session.issuers = proposal.issuers;
    session.contexts = targets.contexts();
    let event = Event::from(&grant);
    session.unsent_evidence = Some(UnsentEvidence {
        event: json!(event),
        gateways: targets.gateways(),
    });
    for previous in &previous_sessions {
        session.replace(previous);
    }
    save_session(&session, &key, ctx)?;

    terminal.say(&format!(
        "\nEmergency session started: you are {USER_PREFIX}{requester} until {} UTC.\
         \n  credential ID   {}\
         \n  when done       kubectl gatepass break-glass close{}",
        format_time(session.not_after),
        certificate.credential_id,
        if session.is_for_fleet() {
            format!("\n  to revoke it    {}", session.revoke_command())
        } else {
            String::new()
        }
    ));
    let replaced = close_replaced(previous_sessions, ctx);
    targets.await_probes(probes);

    let evidence = Evidence {
        event,
        certificate: &certificate.pem,
        key: &key.pem(),
    };
    let (route_outcomes, recorded_by) = outcomes::try_routes(&targets, &evidence)?;
    session.mark_evidence_sent(&recorded_by);
    if let Err(error) = EmergencySessionStore::new(ctx.paths).update(&session) {
        tracing::info!(%error, "failed to note which gateways have the evidence");
    }
    let result = outcomes::finish_open(&targets, route_outcomes, ctx);

    for (session, key) in replaced {
        close::send_evidence(&session, key, ctx);
    }
    result
}

/// Returns the open sessions that the new one would replace, if the user agrees to that.
fn confirm_replacement(
    kit: &Kit,
    issuers: &Issuers,
    ctx: &BreakGlassContext<'_>,
) -> Result<Vec<EmergencySession>, BreakGlassError> {
    let sessions = EmergencySessionStore::new(ctx.paths);
    let mut previous_sessions = sessions.list(ctx.clock.now()).open;
    // A session that also covers other clusters of the fleet stays open.
    previous_sessions
        .retain(|session| session.is_signed_by(kit) && issuers.covers(&session.issuers));

    for session in &previous_sessions {
        let question = format!(
            "An emergency session for {} is open until {} UTC, and kubectl uses it. Ask the quorum \
             for a new one to replace it?",
            Escaped(&session.cluster),
            format_time(session.not_after)
        );
        if !ctx.terminal.prompt_yes_no(&question)? {
            return Err(BreakGlassError::Declined);
        }
    }
    Ok(previous_sessions)
}

/// Offers to try again, so that a locked keyring or a full disk does not discard the signed
/// certificate.
fn save_session(
    session: &EmergencySession,
    key: &CredentialKey,
    ctx: &BreakGlassContext<'_>,
) -> Result<(), Error> {
    let terminal = &ctx.terminal;
    let sessions = EmergencySessionStore::new(ctx.paths);

    let mut store = ctx.settings.store(ctx.paths);
    while let Err(error) = sessions.open(session, &key.pem(), store.as_ref()) {
        let is_key_save_error = matches!(error, EmergencySessionError::KeyNotSaved(_));
        let error = Error::from(error);
        terminal.say(&with_hint(&error, error.hint()));
        let question = "Store the key in an unencrypted file that only you can read, until the \
            emergency session expires or is closed?";
        store = if is_key_save_error && terminal.prompt_yes_no(question)? {
            Ok(Store::files(ctx.paths.state_dir()))
        } else if terminal
            .prompt_yes_no("Try again? (If you answer no, the signed certificate is lost.)")?
        {
            ctx.settings.store(ctx.paths)
        } else {
            return Err(error);
        };
    }
    Ok(())
}

/// Returns the sessions whose evidence is not sent yet, each with the key that this needs.
fn close_replaced(
    previous_sessions: Vec<EmergencySession>,
    ctx: &BreakGlassContext<'_>,
) -> Vec<(EmergencySession, Zeroizing<String>)> {
    let sessions = EmergencySessionStore::new(ctx.paths);

    // The new session's key may have gone to a file, but the keys of earlier sessions are in the
    // configured store.
    let store = ctx.settings.store(ctx.paths);
    let mut with_unsent_evidence = Vec::new();
    for session in previous_sessions {
        if session.unsent_evidence.is_some()
            && let Ok(key) = sessions.load_key(&session, store.as_ref())
        {
            with_unsent_evidence.push((session.clone(), key));
        }

        if let Err(error) = sessions.close(&session, store.as_ref()) {
            tracing::info!(%error, "failed to completely remove the previous emergency session");
        }
        ctx.terminal.say(&format!(
            "This replaces the previous emergency session, whose certificate remains valid until \
             {} UTC. Closing the new session also revokes it. {}",
            format_time(session.not_after),
            session.revocation_advice()
        ));
    }
    with_unsent_evidence
}

/// Rehearses a ceremony and checks that emergency access would work.
pub(super) fn drill(
    args: &DrillArgs,
    ctx: &BreakGlassContext<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let (kit, selection) = selection::select(&args.ceremony, &args.clusters, ctx)?;
    let kit_arg = kit_argument(&kit, &args.ceremony, ctx);
    let requester = ctx.participant_name(args.ceremony.by.as_deref())?;

    // `open` stores the session in this directory.
    create_private_dir(&ctx.paths.break_glass_dir())?;
    check_writable(&ctx.paths.break_glass_dir())?;

    let (targets, offset) = probe(None, &kit, &kit_arg, &selection, ctx)?;
    let proposal = Proposal {
        requester: &requester,
        kind: RequestKind::Drill {},
        issuers: targets.issuers()?,
        offset,
    };
    let grant = run_ceremony(&kit, &proposal, &args.ceremony, ctx, out)?;
    ctx.terminal.say(&format!(
        "\nDRILL: signing succeeded, and no access was granted. {} have proven that they can use \
         their shares.",
        Name::join(&grant.holders)
    ));

    outcomes::finish_drill(&targets, ctx)
}

/// The kit's path, quoted for the commands in remedies.
fn kit_argument(kit: &Kit, args: &CeremonyArgs, ctx: &BreakGlassContext<'_>) -> String {
    match &args.kit {
        Some(path) => escape::argument(&path.to_string_lossy(), "KIT"),
        None => KitStore::new(ctx.paths).argument(kit.hash()),
    }
}

/// Probes the kit's routes, and returns them with the result of [`clock_offset`].
fn probe<'a>(
    limit: Option<std::time::Duration>,
    kit: &'a Kit,
    kit_arg: &'a str,
    selection: &'a Selection,
    ctx: &BreakGlassContext<'_>,
) -> Result<(KitTargets<'a>, Duration), Error> {
    let mut targets = block_on(KitTargets::probe_within(limit, kit, kit_arg, selection))?;
    if targets.all.iter().all(|target| target.route.is_err()) {
        outcomes::print_probes(&targets, ctx);
        let message = "none of the selected contexts can use a fleet kit; see above";
        return Err(BreakGlassError::Usage(message.into()).into());
    }

    let offset = clock_offset(&targets.reconcile_clocks(ctx.clock.now()), ctx);
    Ok((targets, offset))
}

fn parse_reason(input: &str) -> Result<Reason, BreakGlassError> {
    // Holders reject a request that contains a joiner.
    let input = input.replace(gatepass_escape::JOINERS, "");

    // Collapse repeated spaces, and trim leading and trailing ones.
    let words: Vec<_> = input.split(' ').filter(|word| !word.is_empty()).collect();
    if words.is_empty() {
        Err(BreakGlassError::Usage(
            "--reason is empty: tell the holders why you need access".into(),
        ))
    } else {
        Ok(Reason::try_from(words.join(" "))?)
    }
}

/// The server's clock minus the local clock, or zero if the server did not report its time.
fn clock_offset(route: &ProbedRoute, ctx: &BreakGlassContext<'_>) -> Duration {
    let now = ctx.clock.now();
    let server = route.noun();
    let Some(server_time) = route.time else {
        ctx.terminal.say(&format!(
            "No server reported its time, so this machine's clock is used: {} UTC.",
            format_time(now)
        ));
        return Duration::ZERO;
    };

    let offset = server_time - now;
    if offset.abs() >= Duration::minutes(1) {
        ctx.terminal.say(&format!(
            "The {server}'s clock shows {} UTC (unverified), but this machine's shows {} UTC. \
             Using the {server}'s clock.",
            format_time(server_time),
            format_time(now)
        ));
    }

    // Ignore a small offset, because the `Date` header has a resolution of one second.
    if offset.abs() < Duration::seconds(2) {
        Duration::ZERO
    } else {
        offset
    }
}

/// What the quorum is asked to sign.
struct Proposal<'a> {
    requester: &'a Name,
    kind: RequestKind,
    issuers: Issuers,
    /// The result of [`clock_offset`].
    offset: Duration,
}

/// Runs the ceremony. Messages for remote holders are written to `out`.
fn run_ceremony(
    kit: &Kit,
    proposal: &Proposal<'_>,
    args: &CeremonyArgs,
    ctx: &BreakGlassContext<'_>,
    out: &mut impl Write,
) -> Result<Grant, BreakGlassError> {
    let Proposal {
        requester, offset, ..
    } = *proposal;
    let terminal = &ctx.terminal;
    let now = ctx.clock.now();
    let server_time = now.checked_add(offset).unwrap_or(now);

    let begin_ceremony = |shares: &[Share]| {
        Ceremony::begin(
            kit,
            requester.clone(),
            server_time,
            proposal.kind.clone(),
            proposal.issuers.clone(),
            shares,
            &mut OsRng,
        )
    };

    terminal.say("You are requesting:");
    // This first ceremony has no shares. It serves only to show the request before any holder
    // decrypts a share.
    terminal.print_table(&begin_ceremony(&[])?.request().describe(kit));

    let mut ceremony = begin_ceremony(&collect_local_shares(kit, requester, args, ctx)?)?;
    let request = ceremony.request().clone();
    let banner = drill_banner(&request);
    ctx.log_event(Event::Asked(request.clone()));
    if ceremony.needs_remote_holders() {
        terminal.say(&format!(
            "\n{banner}Send this message to the other holders through any chat. Each of them runs: \
             kubectl gatepass break-glass approve\n"
        ));
        print_message(&request, out)?;
        terminal.say(&format!(
            "\n{banner}Call them, and read them these six words:\n"
        ));
        terminal.print_table(&[("words", request.words().to_string())]);
    }

    loop {
        match ceremony.step() {
            NextStep::Finish => break,
            NextStep::Send(round_two) => {
                terminal.say(&format!(
                    "\n{banner}Round 1 of 2 is done. Send this message to the holders who \
                     responded. Each of them pastes it and responds again:\n"
                ));
                print_message(&round_two, out)?;
            }
            NextStep::Wait { needed, candidates } => {
                terminal.say(&format!(
                    "\n{banner}Waiting for {needed} more of these holders: {}. Paste their \
                     responses here.",
                    Name::join(&candidates)
                ));
                read_response(&mut ceremony, ctx)?;
            }
        }
    }

    let grant = ceremony.finish()?;
    ctx.log_event(Event::from(&grant));

    let now = ctx.clock.now() + offset;
    match request.validity() {
        Some((_, not_after)) if not_after <= now => Err(BreakGlassError::CertificateExpired),
        _ => Ok(grant),
    }
}

/// Collects the shares of the holders who approve on this machine.
fn collect_local_shares(
    kit: &Kit,
    requester: &Name,
    args: &CeremonyArgs,
    ctx: &BreakGlassContext<'_>,
) -> Result<Vec<Share>, BreakGlassError> {
    let terminal = &ctx.terminal;
    let kits = KitStore::new(ctx.paths);
    let files_from_args = args
        .shares
        .iter()
        .map(|path| shares::share_files(path.clone(), &args.identities));
    let mut queue: VecDeque<_> = files_from_args.collect();
    let should_prompt = queue.is_empty();
    if should_prompt && let Some(files) = kits.share_files(kit) {
        terminal.say(&format!(
            "Using your share file {}.",
            escape::path(&files.share)
        ));
        queue.push_back(files);
    }

    let mut shares: Vec<Share> = Vec::new();
    while shares.len() < kit.threshold() {
        let files = match queue.pop_front() {
            Some(files) => files,
            None if !should_prompt => break,
            None => match terminal.prompt_path(&format!(
                "Approvals so far: {} of {}.\n\
                 Share file of a holder who is at this machine\n\
                 (if there are no more, press Enter to print the request):",
                shares.len(),
                kit.threshold()
            ))? {
                Some(path) => shares::share_files(path, &args.identities),
                None => break,
            },
        };
        // One holder's mistake must not abort the whole ceremony.
        let skip = |cause: &str| {
            terminal.say(&format!(
                "  skipping {}: {cause}",
                escape::path(&files.share)
            ));
        };
        let (share, working_files) = match shares::decrypt(&files, terminal) {
            Err(BreakGlassError::InputEnded) => return Err(BreakGlassError::InputEnded),
            Err(error) => {
                skip(&error.to_string());
                continue;
            }
            Ok(decrypted) => decrypted,
        };
        let holder = share.holder();
        if share.kit().hash() != kit.hash() {
            skip("it belongs to another kit");
        } else if shares.iter().any(|other| other.holder() == holder) {
            skip(&format!(
                "{holder} has already approved, and a quorum needs different holders"
            ));
        } else if holder == requester {
            // The requester's own share needs no confirmation prompt.
            if let Err(error) = kits.save_share_files(kit, &working_files) {
                terminal.say(&format!(
                    "Failed to save the location of your share file, so you must \
                    specify it again next time: {error}"
                ));
            }
            shares.push(share);
        } else if terminal.prompt_yes_no(&format!(
            "{holder}: do you agree to sign this with your share?"
        ))? {
            shares.push(share);
        } else {
            return Err(BreakGlassError::Declined);
        }
    }
    Ok(shares)
}

/// Reads one pasted response. An unusable response is reported and does not affect the ceremony.
fn read_response(
    ceremony: &mut Ceremony<'_>,
    ctx: &BreakGlassContext<'_>,
) -> Result<(), BreakGlassError> {
    let response: HolderResponse = ctx.terminal.read_message()?;
    let mut result = ceremony.add_response(&response);

    let question = match &result {
        Err(CeremonyError::ConflictingResponse(holder)) => Some(format!(
            "{holder} already sent a different response. Anyone in the chat could have written \
             this one, so call {holder}. Is this their latest response? (If you answer yes during \
             the second round, all other holders must run `approve` again.)"
        )),
        Err(CeremonyError::NotNeeded(holder)) => Some(format!(
            "Enough holders have already responded, so {holder} is not needed. If one of them has \
             stopped responding, you can start over. All other holders must then run `approve` \
             again. Start over with {holder}?"
        )),
        _ => None,
    };
    if let Some(question) = question {
        if ctx.terminal.prompt_yes_no(&question)? {
            result = ceremony.replace_response(&response)
        } else {
            return Ok(());
        }
    }

    if let Err(error) = result {
        ctx.log_event(Event::Refused(error.to_string()));
        ctx.terminal
            .say(&format!("Cannot use this message: {error}"));
    }
    Ok(())
}

/// The prefix for the instructions in a drill, so that a drill and a real emergency cannot be
/// confused.
pub(super) fn drill_banner(request: &Request) -> &'static str {
    if request.is_drill() { "DRILL: " } else { "" }
}

/// Prints a message that must be sent to other participants.
pub(super) fn print_message(
    message: &impl Armored,
    out: &mut impl Write,
) -> Result<(), BreakGlassError> {
    out.write_all(message.armor().as_bytes())
        .and_then(|()| out.flush())
        .map_err(BreakGlassError::Output)
}
