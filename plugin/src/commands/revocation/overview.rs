//! The table that `revocations` shows at a terminal.

use gatepass_api::pruned::PrunedJson;
use gatepass_api::revocation::status::Status;
use gatepass_api::revocation::{CHECKED, Target, UNKNOWN_NAME};
use gatepass_client::os::clock::from_rfc3339;
use gatepass_client::text::escape::Escaped;
use gatepass_terminal::{Screen, Tone, shorten};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use time::{Duration, OffsetDateTime};
use unicode_width::UnicodeWidthStr as _;

/// The table fits this width, apart from rows with a long name or target.
const TABLE_WIDTH: usize = 100;
const GAP: usize = 2;
/// A cell up to this width always widens its column. A longer one may shift its own row instead.
const ALIGNED_WIDTH: usize = 22;
/// The room that long cells in other rows leave for a reason.
const REASON_WIDTH: usize = 16;
const REASON_HEADER: &str = "REASON";

/// The issuer names the revocations for logouts with these prefixes.
const LOGOUT_PREFIXES: [&str; 2] = ["logout-", "backchannel-"];

/// A Kubernetes list. Its items stay untyped, so that they are printed with every field that
/// kubectl shows.
#[derive(Deserialize)]
pub(super) struct ObjectList {
    #[serde(deserialize_with = "pruned_items")]
    pub(super) items: Vec<Value>,
}

fn pruned_items<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Value>, D::Error> {
    let items = Vec::<PrunedJson>::deserialize(deserializer)?;
    Ok(items.into_iter().map(|item| item.0).collect())
}

/// One line of the table, escaped.
struct Row {
    /// The cells before the reason. The last one is the status.
    cells: Vec<String>,
    status_tone: Option<Tone>,
    reason: String,
}

/// Lists blocks first, and only counts logouts. In a fleet, each object has its cluster's name.
pub(super) fn render<'a>(
    objects: impl Iterator<Item = (Option<String>, &'a Value)>,
    now: OffsetDateTime,
    screen: Screen,
) -> String {
    let (logouts, mut listed): (Vec<_>, Vec<_>) =
        objects.partition(|(_, object)| is_logout(object));
    listed.sort_by_key(|(_, object)| !is_block(object));

    let mut rows = Vec::from_iter(listed.first().map(|(cluster, _)| header(cluster.is_some())));
    for (cluster, object) in listed {
        rows.push(row(cluster, object, now));
    }
    let widths = column_widths(&rows);
    let mut lines: Vec<_> = rows.iter().map(|row| line(row, &widths, screen)).collect();

    let hint = "For the whole table, add -o wide.";
    match logouts.len() {
        0 if lines.is_empty() => lines.push("No revocations found.".into()),
        0 => {}
        1 => lines.push(format!("1 logout is not shown. {hint}")),
        count => lines.push(format!("{count} logouts are not shown. {hint}")),
    }
    lines.join("\n")
}

fn is_block(object: &Value) -> bool {
    object["spec"]["blockIssuance"] == true
}

fn is_logout(object: &Value) -> bool {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    !is_block(object) && LOGOUT_PREFIXES.iter().any(|start| name.starts_with(start))
}

fn header(is_fleet: bool) -> Row {
    let cluster = is_fleet.then_some("CLUSTER");
    let titles = ["NAME", "TARGET", "BLOCK", "EXPIRES", "STATUS"];
    Row {
        cells: cluster.into_iter().chain(titles).map(Into::into).collect(),
        status_tone: None,
        reason: REASON_HEADER.into(),
    }
}

fn row(cluster: Option<String>, object: &Value, now: OffsetDateTime) -> Row {
    let spec = &object["spec"];
    let target = match Target::deserialize(&spec["target"]) {
        Ok(Target::Subject(account)) => {
            format!("subject {} at {}", account.subject, account.issuer)
        }
        Ok(target) => format!("{} {}", target.kind(), target.value()),
        Err(_) => "unknown".into(),
    };
    let expiry = spec["expiresAt"].as_str().and_then(from_rfc3339);
    let expiry = expiry.map(|expiry| describe_expiry(expiry - now));

    let status = Status::deserialize(&object["status"]).unwrap_or_default();
    let (status, tone) = match status.reason() {
        CHECKED => (CHECKED, Tone::Success),
        UNKNOWN_NAME => (UNKNOWN_NAME, Tone::Warning),
        "" => ("unconfirmed", Tone::Failure),
        other => (other, Tone::Failure),
    };

    let cells = cluster.as_deref().into_iter().chain([
        object["metadata"]["name"].as_str().unwrap_or("-"),
        &target,
        if is_block(object) { "yes" } else { "no" },
        expiry.as_deref().unwrap_or("-"),
        status,
    ]);
    Row {
        cells: cells.map(|cell| Escaped(cell).to_string()).collect(),
        status_tone: Some(tone),
        reason: Escaped(spec["reason"].as_str().unwrap_or("-")).to_string(),
    }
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

/// The widths that align the most cells, and still leave room for the reasons. They include the gap.
fn column_widths(rows: &[Row]) -> Vec<usize> {
    let Some((header, body)) = rows.split_first() else {
        return Vec::new();
    };

    let widths_up_to = |limit: usize| {
        let mut widths = Vec::new();
        for (column, title) in header.cells.iter().enumerate() {
            let cells = body.iter().map(|row| row.cells[column].width());
            let widest = cells.filter(|&width| width <= limit).max();
            widths.push(widest.unwrap_or(limit).max(title.len()) + GAP);
        }
        widths
    };

    (ALIGNED_WIDTH..TABLE_WIDTH)
        .rev()
        .map(widths_up_to)
        .find(|widths| widths.iter().sum::<usize>() + REASON_WIDTH <= TABLE_WIDTH)
        .unwrap_or_else(|| widths_up_to(ALIGNED_WIDTH))
}

fn line(row: &Row, widths: &[usize], screen: Screen) -> String {
    let mut cells = Vec::new();
    let mut position = 0;
    let mut column_end = 0;
    for (cell, width) in row.cells.iter().zip(widths) {
        column_end += width;
        let padding = usize::saturating_sub(column_end, position + cell.width()).max(GAP);
        position += cell.width() + padding;
        cells.push(format!("{cell}{}", " ".repeat(padding)));
    }
    if let (Some(status), Some(tone)) = (cells.last_mut(), row.status_tone) {
        *status = screen.paint(tone, status);
    }

    let room = [screen.columns, TABLE_WIDTH]
        .into_iter()
        .map(|limit| limit.saturating_sub(position))
        .find(|&room| room >= REASON_HEADER.len());
    cells.concat() + &shorten(&row.reason, room.unwrap_or(REASON_WIDTH))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use time::macros::datetime;

    use super::*;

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
        let objects = objects.iter().map(|item| (cluster.map(Into::into), item));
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
        user-dczauuva  user bob   yes    in 30d   Checked      laptop stolen at the air…
        group-a        group dev  no     -        unconfirmed  -
        2 logouts are not shown. For the whole table, add -o wide.
        ");
    }

    #[test]
    fn only_the_row_with_a_long_target_overflows() {
        let id = format!("X509SHA256={:064}", 0);
        let objects = [
            object("user-a", &json!({"user": "山田"}), true, &"盗難".repeat(60)),
            object("credentialid-a", &json!({"credentialId": id}), false, "-"),
        ];

        for columns in [0, 100] {
            let table = table(Some("prod-eu-west-1"), &objects, columns);
            assert!(table.contains(&id), "{table}");
            for line in table.lines() {
                assert_eq!(line.width() > 100, line.contains(&id), "{table}");
            }
        }
    }

    #[test]
    fn escapes_every_cell() {
        let text = "\x1b\n";
        let objects = [object(text, &json!({"user": text}), true, text)];

        let table = table(Some(text), &objects, 200);

        assert_eq!(table.matches(r"\u{1b}\u{a}").count(), 4, "{table}");
    }
}
