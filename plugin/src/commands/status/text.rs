//! The human-readable output of `status`: for each cluster, a headline and then the details.

use std::io::{self, Write};

use gatepass_client::auth::{background, groups};
use gatepass_client::config::settings::Environment;
use gatepass_client::os::paths::Paths;
use gatepass_client::text::escape::{self, Escaped};
use gatepass_client::text::hints::SETUP_HINT;
use gatepass_terminal::Screen;
use time::{Duration, OffsetDateTime};

use super::{SessionRow, SessionState, StatusRow};
use crate::break_glass::health::check_offline;
use crate::break_glass::session::EmergencySession;
use crate::cli::ConnectionArgs;
use crate::command_line::{connection_flags, repeat_kubeconfig};
use crate::kubernetes::context::Contexts;
use crate::output::in_words;

/// Starts with what kubectl uses now: emergency sessions, and then the current context.
pub(super) fn print_rows(
    rows: &[StatusRow],
    emergencies: &[EmergencySession],
    contexts: &Contexts,
    env: &Environment,
    out: &mut impl Write,
) -> io::Result<()> {
    if rows.is_empty() && emergencies.is_empty() {
        let text = describe_first_login(contexts, env);
        return writeln!(out, "{}", repeat_kubeconfig(text, env));
    }

    for session in emergencies {
        writeln!(out, "{}\n", escape::message(&session.announcement()))?;
    }

    let current_context = contexts.current.as_ref();
    let is_current = |row: &&StatusRow| {
        row.contexts
            .iter()
            .flatten()
            .any(|name| Some(name) == current_context)
    };
    let (current, others): (Vec<_>, Vec<_>) = rows.iter().partition(is_current);

    for row in current.into_iter().chain(others) {
        writeln!(out, "{}", escape::message(&headline(row)))?;
        for (name, value) in details(row, emergencies, current_context) {
            let value = repeat_kubeconfig(value, env);
            writeln!(out, "  {name:<15}{}", escape::message(&value))?;
        }
        writeln!(out)?;
    }
    Ok(())
}

/// At a terminal, names the cluster of the selected context, or else of the first that uses Gatepass.
fn describe_first_login(contexts: &Contexts, env: &Environment) -> String {
    let selected = contexts
        .targets()
        .find(|(name, _)| contexts.is_selected(name));
    if Screen::stdout().is_some()
        && let Some((name, target)) = selected.or_else(|| contexts.targets().next())
        && let Some(issuer) = target.issuer()
    {
        return format!(
            "You are not logged in to {}\nTo log in, run: kubectl --context {} auth whoami",
            Escaped(issuer),
            escape::argument(name, "NAME")
        );
    }

    let flags = connection_flags(&ConnectionArgs::new(None, env.kubeconfig_flag.as_deref()));
    format!(
        "You are not logged in. If your cluster is already set up, run: kubectl get pods{flags}\n\
         Otherwise, {SETUP_HINT}"
    )
}

/// Who the user is, where, and for how long.
fn headline(row: &StatusRow) -> String {
    let StatusRow {
        session,
        credential,
        ..
    } = row;
    let cluster = match row.profile.as_str() {
        "default" => row.cluster.clone(),
        profile => format!("{} (profile {profile})", row.cluster),
    };

    if credential.is_none() {
        if matches!(session.state, SessionState::Unusable(_)) {
            return format!("Cannot read your session for {cluster}");
        }
        if !session.can_get_credential {
            return format!("Not logged in to {cluster}");
        }
        if row.failure.is_some() {
            return format!("Logged in, but without a certificate for {cluster}");
        }
    }

    let username = credential.as_ref().map(|credential| &credential.username);
    let who = match (username.or(session.username.as_ref()), &session.account) {
        (Some(username), _) => format!(" as {username}"),
        (None, Some(account)) => format!(" with the account {account}"),
        (None, None) => String::new(),
    };

    // The identity provider may end a session before the issuer does.
    let how_long = if renews_automatically(row) {
        let remaining = session.remaining;
        remaining.map(|remaining| format!(" for up to {}", in_words(remaining)))
    } else {
        credential.as_ref().map(|credential| {
            let remaining = Duration::seconds(credential.seconds_left);
            format!(" for another {}", in_words(remaining))
        })
    };
    format!(
        "Logged in to {cluster}{who}{}",
        how_long.unwrap_or_default()
    )
}

fn renews_automatically(row: &StatusRow) -> bool {
    let is_forwarded = row
        .credential
        .as_ref()
        .is_some_and(|credential| credential.is_forwarded);
    row.session.can_get_credential && row.session.renewable == Some(true) && !is_forwarded
}

fn details(
    row: &StatusRow,
    emergencies: &[EmergencySession],
    current_context: Option<&String>,
) -> Vec<(&'static str, String)> {
    let mut lines = Vec::new();
    if let Some(credential) = &row.credential {
        lines.push(("groups", list(&credential.groups)));
    }
    if let Some(contexts) = &row.contexts {
        let label = |name| {
            let note = if Some(name) == current_context {
                " (current)"
            } else {
                ""
            };
            format!("{}{note}", Escaped(name))
        };
        lines.push((
            "contexts",
            list(&contexts.iter().map(label).collect::<Vec<_>>()),
        ));
    }

    lines.push(("certificate", describe_certificate(row, emergencies)));
    lines.push(("session", describe_session(&row.session)));
    if let Some(record) = &row.background_renewal {
        lines.push(("renewal", describe_renewal(record)));
    }

    if let Some(failure) = &row.failure
        && row.session.state == SessionState::Present
    {
        lines.push(("warning", format!("the last attempt failed: {failure}")));
    }
    if let Some((problem, hint)) = &row.session.advice {
        lines.extend([("warning", problem.clone()), ("next", hint.clone())]);
    }
    if let Some(loss) = &row.session.lost_groups {
        lines.extend([
            ("warning", loss.clone()),
            ("next", groups::LOSS_HINT.into()),
        ]);
    }

    lines.push(("issuer", row.issuer.clone()));
    lines.push((
        "provider",
        format!("{} (client ID {})", row.identity_provider, row.client_id),
    ));
    if let Some(credential) = &row.credential {
        lines.push(("session ID", credential.session.clone()));
        lines.push(("credential ID", credential.credential_id.clone()));
    }
    lines
}

fn list(names: &[String]) -> String {
    if names.is_empty() {
        return "none".into();
    }
    names.join(", ")
}

fn describe_certificate(row: &StatusRow, emergencies: &[EmergencySession]) -> String {
    let Some(credential) = &row.credential else {
        return format!("none; {}", predict_next_command(row, emergencies));
    };

    let expiry = in_words(Duration::seconds(credential.seconds_left));
    let renewal = if credential.is_forwarded {
        ", forwarded by `kubectl gatepass ssh`"
    } else if renews_automatically(row) {
        ", renews automatically"
    } else {
        ""
    };
    format!(
        "expires in {expiry}{renewal}, stored in {}",
        credential.stored_in
    )
}

fn predict_next_command(row: &StatusRow, emergencies: &[EmergencySession]) -> &'static str {
    // If a kit names no issuer, only the server can tell whether the session applies.
    let may_apply =
        |session: &EmergencySession| session.issuer.is_none() && !session.is_for_fleet();

    if emergencies
        .iter()
        .any(|session| session.is_for_issuer(&row.issuer))
    {
        "kubectl uses the emergency session"
    } else if emergencies.iter().any(may_apply) {
        "kubectl uses the emergency session if this cluster accepts it"
    } else if row.failure.is_some() && row.session.state == SessionState::Present {
        "the next kubectl command tries again"
    } else if row.session.can_get_credential {
        "the next kubectl command gets one"
    } else {
        "the next kubectl command starts a login"
    }
}

fn describe_session(session: &SessionRow) -> String {
    let mut parts = match &session.state {
        SessionState::Present => vec![format!("started {} ago", in_words(session.age))],
        SessionState::Absent => return "none on this machine".into(),
        SessionState::Unusable(reason) => return reason.clone(),
    };

    if let Some(ended) = session.ended {
        parts.push(ended.into());
    } else if session.renewable == Some(false) {
        parts.push("cannot be renewed without a login".into());
    }
    parts.extend(
        session
            .stored_in
            .map(|backend| format!("stored in {backend}")),
    );
    parts.join(", ")
}

fn describe_renewal(background::Record { pid, progress }: &background::Record) -> String {
    let mut renewal = match pid {
        Some(pid) => format!(
            "in the background (process {pid}), open requests: {}",
            progress.open_requests
        ),
        None => "stopped".to_owned(),
    };

    if let Some(failure) = &progress.failure {
        renewal += &format!("; the last attempt failed: {}", failure.message);
    }
    renewal
}

/// Prints any break-glass maintenance that is due, without contacting a server.
pub(super) fn print_break_glass(
    paths: &Paths,
    now: OffsetDateTime,
    out: &mut impl Write,
) -> io::Result<()> {
    for health in check_offline(paths).unwrap_or_default() {
        for finding in health.findings_for_user(paths, now) {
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
