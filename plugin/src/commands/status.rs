//! `status`: shows the sessions and credentials on this machine.

use std::io::{self, Write};

use serde::Serialize;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{
    auth::{
        advice,
        attempts::Attempts,
        background,
        context::stored_session,
        credential::{Credential, Freshness},
    },
    break_glass::{health::check_offline, session::EmergencySessionStore},
    cli::OutputFormat,
    clients::kubeconfig::Config,
    config::{
        settings::Settings,
        trusted_issuers::{TrustedIssuer, TrustedIssuersFile},
    },
    error::Error,
    os::{clock::Clock, paths::Paths, runtime::block_on},
    output::print,
    store::Store,
    text::{
        escape::{self, Escaped},
        hints::SETUP_HINT,
    },
};

/// One cluster under one profile.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    issuer: String,
    cluster: String,
    cluster_id: String,
    profile: String,
    /// The kubeconfig contexts that use this cluster and profile. `None` if kubectl cannot read the kubeconfig.
    #[serde(skip_serializing_if = "Option::is_none")]
    contexts: Option<Vec<String>>,
    identity_provider: String,
    client_id: String,
    session: SessionRow,
    #[serde(skip_serializing_if = "Option::is_none")]
    credential: Option<CredentialRow>,
    /// Why the last renewal failed, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
    /// The process that keeps streams open, if it is running or has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    background_renewal: Option<background::Record>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct SessionRow {
    state: SessionState,
    #[serde(skip_serializing_if = "Option::is_none")]
    logged_in: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    renewable: Option<bool>,
    /// Whether the next command can get a credential without a login.
    #[serde(skip)]
    can_get_credential: bool,
    #[serde(skip)]
    advice: Option<(String, String)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stored_in: Option<&'static str>,
}

#[derive(Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
enum SessionState {
    Present,
    #[default]
    Absent,
    /// Holds the reason and the next step.
    #[serde(untagged)]
    Unusable(String),
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CredentialRow {
    username: String,
    uid: String,
    groups: Vec<String>,
    credential_id: String,
    session: String,
    session_end: String,
    seconds_left: i64,
    not_after: String,
    stored_in: &'static str,
}

/// Prints the sessions and credentials of every trusted issuer. Text output also shows open emergency sessions and any break-glass
/// maintenance that is due, such as a drill.
pub fn status(
    output: OutputFormat,
    settings: &Settings,
    paths: &Paths,
    clock: &dyn Clock,
    out: &mut impl Write,
) -> Result<(), Error> {
    let store = settings.store(paths)?;
    let now = clock.now();
    let trusted = TrustedIssuersFile::new(paths.state_dir()).all()?;

    let kubeconfig =
        block_on(Config::read())?.inspect_err(|error| tracing::info!(%error, "cannot read the kubeconfig"));
    let mut rows = Vec::new();
    for trusted in &trusted {
        for profile in trusted.profiles() {
            let config = kubeconfig.as_ref().ok();
            let contexts = config.map(|config| config.contexts_for_issuer(&trusted.url, profile, settings));
            rows.push(build_row(trusted, profile, contexts, &store, now));
        }
    }
    print(output, &rows, out, |out| {
        let sessions = EmergencySessionStore::new(paths).list(now);
        for warning in &sessions.warnings {
            tracing::warn!("{warning}");
        }
        // An emergency session comes first, because kubectl uses it instead of the credentials below.
        for session in &sessions.open {
            writeln!(out, "{}\n", escape::message(&session.announcement()))?;
        }
        if sessions.open.is_empty() || !rows.is_empty() {
            print_rows(&rows, out)?;
        }
        print_break_glass(paths, now, out)
    })
}

fn build_row(
    trusted: &TrustedIssuer,
    profile: &str,
    contexts: Option<Vec<String>>,
    store: &Store,

    now: OffsetDateTime,
) -> Row {
    let idp = &trusted.identity_provider;
    let unusable = |reason: String| SessionRow {
        state: SessionState::Unusable(reason),
        ..SessionRow::default()
    };
    let session = match stored_session(store, &idp.session_entry(profile), now) {
        Ok((Some(session), stored_in)) => SessionRow {
            state: SessionState::Present,
            logged_in: session.login_time().format(&Rfc3339).ok(),
            renewable: Some(session.can_refresh()),
            advice: advice::for_session(&session, idp),
            can_get_credential: session.can_refresh()
                || session.refusal().is_none()
                    && session.is_fresh(now + trusted.clock_offset(), idp.max_token_age()),
            stored_in,
        },
        Ok((None, Some(_))) => unusable("unreadable; the next login replaces it".into()),
        Ok((None, None)) => SessionRow::default(),
        Err(error) => unusable(format!("unknown: {error}; next: {}", error.hint())),
    };
    let entry = trusted.credential_entry(profile);
    let credential = store.find(&entry).ok().flatten().and_then(|stored| {
        let credential =
            Credential::read(&stored.secret).filter(|cached| cached.freshness(now) != Freshness::Expired)?;
        Some(CredentialRow {
            seconds_left: credential.remaining(now).whole_seconds(),
            not_after: credential.not_after.format(&Rfc3339).ok()?,
            username: credential.username,
            uid: credential.uid,
            groups: credential.groups,
            credential_id: credential.credential_id,
            session: credential.session,
            session_end: credential.session_end,
            stored_in: stored.backend,
        })
    });
    let background_renewal = background::state(store, &entry).filter(|record| {
        record.pid.is_some() || record.progress.failure.is_some() && session.state == SessionState::Present
    });
    Row {
        issuer: trusted.url.clone(),
        cluster: Escaped(&trusted.cluster_name).to_string(),
        cluster_id: Escaped(&trusted.cluster_id).to_string(),
        profile: profile.into(),
        contexts,
        identity_provider: idp.issuer.clone(),
        client_id: idp.client_id.clone(),
        session,
        credential,
        failure: Attempts::new(&store.metadata_dir(), &entry, now).last_failure(),
        background_renewal,
    }
}

fn print_rows(rows: &[Row], out: &mut impl Write) -> io::Result<()> {
    if rows.is_empty() {
        writeln!(
            out,
            "You are not logged in. If your cluster is already set up, run: kubectl get pods. Otherwise, {SETUP_HINT}"
        )?;
    }
    for row in rows {
        let mut line = |name: &str, value: &str| writeln!(out, "  {name:<15}{}", escape::message(value));
        line("cluster", &format!("{} ({})", row.cluster, row.issuer))?;
        line("profile", &row.profile)?;
        match row.contexts.as_deref() {
            None => {}
            Some([]) => line("contexts", "none")?,
            Some(contexts) => line("contexts", &contexts.join(", "))?,
        }
        line(
            "provider",
            &format!("{} (client ID {})", row.identity_provider, row.client_id),
        )?;
        let mut session = match &row.session.state {
            SessionState::Present => "present".into(),
            SessionState::Absent => "absent".into(),
            SessionState::Unusable(reason) => reason.clone(),
        };
        if let Some(login_time) = &row.session.logged_in {
            session.push_str(&format!(" since {login_time}"));
        }
        if row.session.renewable == Some(false) {
            session.push_str(", cannot be renewed without a login");
        }
        if let Some(backend) = row.session.stored_in {
            session.push_str(&format!(", stored in {backend}"));
        }
        line("session", &session)?;
        if let Some((problem, hint)) = &row.session.advice {
            line("warning", problem)?;
            line("next", hint)?;
        }
        match &row.credential {
            None => {
                let has_session = row.session.state == SessionState::Present;
                let explanation = match &row.failure {
                    Some(failure) if has_session => &format!("the last attempt failed: {failure}"),
                    _ if row.session.can_get_credential => "the next kubectl command gets one",
                    _ => "the next kubectl command opens the browser",
                };
                line("credential", &format!("none; {explanation}"))?;
            }
            Some(credential) => {
                line("user", &credential.username)?;
                line("groups", &credential.groups.join(", "))?;
                line(
                    "credential",
                    &format!(
                        "expires in {} s ({})",
                        credential.seconds_left, credential.not_after
                    ),
                )?;
                line("credential ID", &credential.credential_id)?;
                line("session ID", &credential.session)?;
                line("session ends", &credential.session_end)?;
                line("stored in", credential.stored_in)?;
            }
        }
        if let Some(background::Record { pid, progress }) = &row.background_renewal {
            let mut renewal = match pid {
                Some(pid) => format!(
                    "in the background (process {pid}), open requests: {}",
                    progress.open_requests
                ),
                None => "stopped".to_owned(),
            };
            if let Some(failure) = &progress.failure {
                renewal.push_str(&format!("; the last attempt failed: {}", failure.message));
            }
            line("renewal", &renewal)?;
        }
        writeln!(out)?;
    }
    Ok(())
}

/// Prints any break-glass maintenance that is due, without contacting a server.
fn print_break_glass(paths: &Paths, now: OffsetDateTime, out: &mut impl Write) -> io::Result<()> {
    for health in check_offline(paths).unwrap_or_default() {
        for finding in health.findings(now) {
            let label = finding.severity.label();
            writeln!(
                out,
                "  {label:<15}break-glass: {}\n  next           {}",
                escape::message(&finding.message),
                finding.remedy
            )?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use gatepass_api::Token;
    use time::Duration;

    use super::*;
    use crate::{
        break_glass::{
            health,
            kits::KitStore,
            session::tests::{NOW, certificate_and_key, open_session, paths_and_stores, session_for},
        },
        cli::TargetArgs,
        os::clock::{FixedClock, SystemClock},
        session::{CannotRefresh, test_session},
        tests::fake_home::{FakeHome, UNREACHABLE_URL},
    };

    #[test]
    fn predicts_next_command_without_credential() {
        let home = FakeHome::new(UNREACHABLE_URL, true);
        let ctx = home.trusted(|trusted| drop(trusted.shown.insert("default".into(), "login".into())));
        let assert_status = |expected: &str| {
            let mut out = Vec::new();
            status(OutputFormat::Text, ctx.settings, ctx.paths, ctx.clock, &mut out).unwrap();
            let output = String::from_utf8(out).unwrap();
            assert!(output.contains(&format!("none; {expected}")), "{output}");
        };
        assert_status("the next kubectl command opens the browser");
        let now = SystemClock.now();
        ctx.save_session(&test_session("alice", now, "t"), "session");
        assert_status("the next kubectl command gets one");

        let record_login = |account| {
            ctx.session_attempts()
                .record_login(&test_session(account, now, "t"))
        };
        record_login("bob");
        assert_status("the next kubectl command opens the browser");
        record_login("alice");
        let mut session = test_session("alice", now - Duration::seconds(601), "t");
        ctx.save_session(&session, "session");
        assert_status("the next kubectl command opens the browser");
        session.refresh_token = Some(Token::new("r".into()));
        ctx.save_session(&session, "session");
        assert_status("the next kubectl command gets one");
        session.cannot_refresh = Some(CannotRefresh::refused("disabled"));
        ctx.save_session(&session, "session");
        assert_status("the next kubectl command opens the browser");
        ctx.attempts().record_failure(&Error::ChecksFailed(2));
        assert_status("the last attempt failed: 2 of the checks failed");
    }

    #[test]
    fn shows_overdue_drills() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, _, _) = paths_and_stores(dir.path());
        let output = || {
            let mut out = Vec::new();
            print_break_glass(&paths, NOW, &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(output(), "");
        KitStore::new(&paths).save(&health::tests::kit()).unwrap();
        assert!(
            output().contains("not taken part in a drill") && output().contains("next "),
            "{}",
            output()
        );
    }

    #[test]
    fn shows_emergency_session_without_trusted_issuers() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, sessions, store) = paths_and_stores(dir.path());
        let (certificate, key) = certificate_and_key(NOW);
        let session = open_session(&sessions, &store, &session_for(&certificate), &key);
        let settings = FakeHome::for_target(&TargetArgs::default()).settings;
        let status_text = |output, now| {
            let mut out = Vec::new();
            status(output, &settings, &paths, &FixedClock(now), &mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(
            status_text(OutputFormat::Text, NOW).trim(),
            session.announcement()
        );
        assert!(!status_text(OutputFormat::Text, NOW + Duration::hours(2)).contains("BREAK-GLASS"));
    }
}
