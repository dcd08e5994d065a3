//! The table that `revocations` shows at a terminal.

use gatepass_api::revocation::stored::{Kind, StoredRevocation};
use gatepass_api::revocation::{CHECKED, Target, UNKNOWN_NAME};
use gatepass_terminal::{Screen, Tone};
use time::{Duration, OffsetDateTime};

use crate::output::cell;

const TITLES: [&str; 6] = ["NAME", "TARGET", "BLOCK", "EXPIRES", "STATUS", "REASON"];
const GAP: usize = 2;

/// Lists blocks first, and only sums up logouts and lifted blocks. In a fleet, each object has its
/// cluster's name.
pub(super) fn render(
    objects: impl Iterator<Item = (Option<String>, StoredRevocation)>,
    now: OffsetDateTime,
    screen: Screen,
) -> String {
    let (logouts, mut listed): (Vec<_>, Vec<_>) =
        objects.partition(|(_, object)| object.kind() == Kind::Logout);
    let has_lifted = listed
        .iter()
        .any(|(_, object)| object.kind().is_replacement());
    listed.retain(|(_, object)| !object.kind().is_replacement());
    listed.sort_by_key(|(_, object)| !object.is_block());

    let is_fleet = listed.iter().any(|(cluster, _)| cluster.is_some());
    let titles = Vec::from_iter(is_fleet.then_some("CLUSTER").into_iter().chain(TITLES));
    let rows: Vec<_> = listed
        .into_iter()
        .map(|(cluster, object)| row(cluster, &object, now, screen))
        .collect();

    let mut footer = String::new();
    if has_lifted {
        footer += "Blocks were lifted recently. The logins from before that stay revoked.\n";
    }
    let hint = "For the whole table, add -o wide.";
    footer += &match logouts.len() {
        0 if has_lifted => format!("{hint}\n"),
        0 if rows.is_empty() => "No revocations found.\n".to_owned(),
        0 => String::new(),
        1 => format!("1 logout is not shown. {hint}\n"),
        count => format!("{count} logouts are not shown. {hint}\n"),
    };
    if rows.is_empty() {
        return footer;
    }
    screen.table(&titles, &rows, GAP) + &footer
}

fn row(
    cluster: Option<String>,
    object: &StoredRevocation,
    now: OffsetDateTime,
    screen: Screen,
) -> Vec<String> {
    let target = match object.target() {
        Some(Target::Subject(account)) => {
            format!("subject {} at {}", account.subject, account.issuer)
        }
        Some(target) => format!("{} {}", target.kind(), target.value()),
        None => "unknown".into(),
    };
    let expiry = object.lifetime().expires_at();
    let expiry = expiry.and_then(|expiry| OffsetDateTime::from_unix_timestamp(expiry).ok());
    let expiry = expiry.map(|expiry| describe_expiry(expiry - now));

    let (status, tone) = match object.status.reason() {
        CHECKED => (CHECKED, Tone::Success),
        UNKNOWN_NAME => (UNKNOWN_NAME, Tone::Warning),
        "" => ("unconfirmed", Tone::Failure),
        other => (other, Tone::Failure),
    };

    let cells = [
        cell(&object.name),
        cell(target),
        cell(if object.is_block() { "yes" } else { "no" }),
        cell(expiry.unwrap_or_default()),
        screen.paint(tone, &cell(status)),
        cell(object.reason().unwrap_or_default()),
    ];
    cluster.map(cell).into_iter().chain(cells).collect()
}

/// Rounds down, so that a block never appears to last longer than it does.
fn describe_expiry(remaining: Duration) -> String {
    match remaining.whole_hours() {
        _ if remaining.is_negative() => "expired".into(),
        48.. => format!("in {}d", remaining.whole_days()),
        hours @ 2.. => format!("in {hours}h"),
        _ => format!("in {}m", remaining.whole_minutes()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use time::macros::datetime;

    use super::*;
    use crate::output::at_common_widths;

    fn object(name: &str, target: &Value, is_block: bool, reason: &str) -> Value {
        json!({
            "metadata": {"name": name},
            "spec": {
                "target": target,
                "blockIssuance": is_block,
                "expiresAt": "2027-01-31T00:00:00Z",
                "reason": reason,
            },
            "status": {"conditions": [{"type": "Accepted", "reason": "Checked"}]},
        })
    }

    fn table(cluster: Option<&str>, objects: &[Value], columns: usize) -> String {
        let objects = objects.iter().map(StoredRevocation::from_object);
        let objects = objects.map(|item| (cluster.map(Into::into), item));
        let now = datetime!(2027-01-01 00:00 UTC);
        render(objects, now, Screen::with_columns(columns))
    }

    #[test]
    fn lists_blocks_first_and_counts_logouts() {
        let session = json!({"session": "s"});
        let reason = "laptop stolen at the airport, ticket 4711";
        let objects = [
            object("backchannel-a", &session, false, ""),
            json!({"metadata": {"name": "group-a"}, "spec": {"target": {"group": "dev"}}}),
            object("logout-a", &session, false, ""),
            object("logout-eve", &json!({"user": "eve"}), true, "left"),
            object("user-dczauuva", &json!({"user": "bob"}), true, reason),
        ];

        insta::assert_snapshot!(table(None, &objects, 80), @"
        NAME           TARGET     BLOCK  EXPIRES  STATUS       REASON
        logout-eve     user eve   yes    in 30d   Checked      left
        user-dczauuva  user bob   yes    in 30d   Checked
          REASON: laptop stolen at the airport, ticket 4711
        group-a        group dev  no     -        unconfirmed  -
        2 logouts are not shown. For the whole table, add -o wide.
        ");
    }

    #[test]
    fn shows_the_default_expiry_of_a_session() {
        let metadata = json!({"name": "session-a", "creationTimestamp": "2026-12-31T00:00:00Z"});
        let objects = [json!({"metadata": metadata, "spec": {"target": {"session": "s"}}})];

        assert!(table(None, &objects, 80).contains("in 29d"));
    }

    #[test]
    fn sums_up_lifted_blocks() {
        let objects = [object("lifted-a-1", &json!({"user": "bob"}), false, "")];

        insta::assert_snapshot!(table(None, &objects, 80), @"
        Blocks were lifted recently. The logins from before that stay revoked.
        For the whole table, add -o wide.
        ");
    }

    #[test]
    fn long_target_is_whole_and_fits() {
        let id = format!("X509SHA256={:064}", 0);
        let objects = [
            object("user-a", &json!({"user": "bob"}), true, &"lost ".repeat(60)),
            object("credentialid-a", &json!({"credentialId": id}), false, "-"),
        ];

        let table = table(Some("prod-eu-west-1"), &objects, 80);

        assert!(table.contains(&id), "{table}");
        assert!(
            table.lines().all(|line| line.trim_end().len() <= 80),
            "{table}"
        );
    }

    #[test]
    fn revoked_certificate_unfolds_only_its_own_row() {
        let id = format!("X509SHA256={:064}", 0);
        let objects = [
            object("user-dczauuva", &json!({"user": "erin"}), true, "left"),
            object(
                "credentialid-q7vmx2ka",
                &json!({"credentialId": id}),
                false,
                "stolen",
            ),
        ];

        insta::assert_snapshot!(table(None, &objects, 120), @"
        NAME                   TARGET     BLOCK  EXPIRES  STATUS   REASON
        user-dczauuva          user erin  yes    in 30d   Checked  left
        credentialid-q7vmx2ka             no     in 30d   Checked  stolen
          TARGET: credentialId X509SHA256=0000000000000000000000000000000000000000000000000000000000000000
        ");
    }

    #[test]
    fn escapes_every_cell() {
        let text = "\x1b\n";
        let objects = [object(text, &json!({"user": text}), true, text)];

        let table = table(Some(text), &objects, 200);

        assert_eq!(table.matches(r"\u{1b}\u{a}").count(), 4, "{table}");
    }

    #[test]
    fn each_row_names_its_target() {
        let objects = [
            ("user-dczauuva", json!({"user": "erin.miller@example.com"})),
            (
                "user-q7vmx2ka",
                json!({"user": "jonathan.baker@example.com"}),
            ),
            ("group-m4tzr6pe", json!({"group": "dev"})),
        ]
        .map(|(name, target)| object(name, &target, true, "left the company"));
        let render = |cluster| at_common_widths(|screen| table(cluster, &objects, screen.columns));

        insta::assert_snapshot!("one_cluster", render(None));
        insta::assert_snapshot!("fleet", render(Some("prod-eu-west-1")));
    }
}
