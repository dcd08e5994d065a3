//! The tables of the active-users page. The page runs no script, so the issuer applies the filter.

use gatepass_api::page::text;
use gatepass_api::people::{ActiveSession, Refused};
use gatepass_break_glass::certificate::USER_PREFIX;

/// Renders all sessions of each user who has a session that matches `filter`. The user's other
/// sessions are shown too, because the *Revoke* button revokes all of them. `sessions` must be
/// sorted by user.
pub(super) fn sessions(sessions: &[ActiveSession], viewer: &str, filter: &str) -> String {
    let is_match = |session: &ActiveSession| {
        let addresses = session.from.iter();
        matches_filter(filter, addresses.chain([&session.user, &session.by]))
    };
    let users = sessions.chunk_by(|a, b| a.user == b.user);
    let rows = users
        .filter(|sessions| sessions.iter().any(is_match))
        .map(|sessions| user_rows(sessions, viewer));

    let columns = [
        "User",
        "Client",
        "Address",
        "Since",
        "Last seen",
        "Open requests",
        "Actions",
    ];
    table("Sessions", &columns, &rows.collect::<String>(), filter)
}

/// Renders the refusals that match `filter`.
pub(super) fn refusals(refusals: &[Refused], filter: &str) -> String {
    let matching = refusals
        .iter()
        .filter(|refusal| matches_filter(filter, [&refusal.user, &refusal.from]));
    let rows = matching.map(|refusal| {
        let [user, address, reason] = [&refusal.user, &refusal.from, &refusal.why].map(|raw| text(raw));
        let time = format_minute(&refusal.time);
        format!(r#"<tr><th scope="row">{user}</th><td>{time}</td><td>{address}</td><td>{reason}</td></tr>"#)
    });
    let columns = ["User", "Time", "Address", "Reason"];
    table(
        "Recently denied",
        &columns,
        &rows.collect::<String>(),
        filter,
    )
}

/// Formats a timestamp as HTML, without the seconds.
pub(in crate::routes::web) fn format_minute(rfc3339: &str) -> String {
    let minute = text(rfc3339.get(..16).unwrap_or_default());
    format!("<time>{}</time>", minute.replace('T', " "))
}

/// Whether one of the fields contains `filter`, ignoring case.
fn matches_filter<'a>(filter: &str, fields: impl IntoIterator<Item = &'a String>) -> bool {
    let filter = filter.to_lowercase();
    fields
        .into_iter()
        .any(|field| field.to_lowercase().contains(&filter))
}

/// Renders a table. On a narrow screen the table scrolls, so its container must accept keyboard
/// focus.
fn table(label: &str, columns: &[&str], rows: &str, filter: &str) -> String {
    match (rows, filter) {
        ("", "") => "<p>None.</p>".into(),
        ("", _) => r#"<p>Nothing matches the filter. <a href="/v1/people">Show all</a></p>"#.into(),
        _ => format!(
            r#"<section class="table" tabindex="0" aria-label="{label}"><table><thead><tr><th>{}</th></tr></thead>{rows}</table></section>"#,
            columns.join("</th><th>")
        ),
    }
}

/// Renders one row for each of a user's sessions. The cells with the username and the buttons span
/// all of these rows.
fn user_rows(sessions: &[ActiveSession], viewer: &str) -> String {
    let first = &sessions[0];
    let count = sessions.len();
    let other_rows = sessions[1..]
        .iter()
        .map(|session| format!("<tr>{}</tr>", session_cells(session)));
    format!(
        r#"<tbody><tr><th scope="rowgroup" rowspan="{count}">{}</th>{}<td rowspan="{count}">{}</td></tr>{}</tbody>"#,
        text(&first.user),
        session_cells(first),
        actions(sessions, viewer),
        other_rows.collect::<String>(),
    )
}

fn session_cells(session: &ActiveSession) -> String {
    let open_requests =
        Some(session.open_in_words()).filter(|open_requests| !open_requests.is_empty());
    let cells = [
        text(&session.by),
        text(&session.from.join(", ")),
        format_minute(&session.since),
        format_minute(&session.last_seen),
        text(open_requests.as_deref().unwrap_or("none")),
    ];
    format!("<td>{}</td>", cells.join("</td><td>"))
}

fn actions(sessions: &[ActiveSession], viewer: &str) -> String {
    let user = &sessions[0].user;
    if user == viewer {
        return r#"<span class="soft">You</span>"#.into();
    }

    // Revoking a break-glass user by name would have no effect, so show the command that revokes
    // each certificate instead.
    if user.starts_with(USER_PREFIX) {
        let command = |session: &ActiveSession| {
            let id = text(&session.session);
            format!("<pre>kubectl gatepass revoke --credential-id {id}</pre>")
        };
        return sessions.iter().map(command).collect();
    }

    let user = text(user);
    format!(
        r#"<form class="actions" method="post" action="/v1/people"><input type="hidden" name="user" value="{user}">
        <button class="danger plain" aria-label="Revoke {user}">Revoke</button>
        <button class="danger" name="block" value="yes" aria-label="Revoke and block {user}">Revoke and block</button></form>"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_every_field_of_a_session() {
        for user in ["<i>".to_owned(), format!("{USER_PREFIX}<i>")] {
            let session = ActiveSession {
                user,
                session: "<i>".into(),
                by: "sudo debug: <i>".into(),
                since: "<i>2026-09-21T14:13:20Z".into(),
                last_seen: "<i>2026-09-21T14:13:20Z".into(),
                from: vec!["<i>".into()],
                open: vec!["/api/v1/namespaces/shop/pods/<i>/exec".into()],
            };
            let html = sessions(&[session], "carol", "");
            assert!(
                html.contains("&lt;i&gt;") && !html.contains("<i>"),
                "{html}"
            );
        }
    }
}
