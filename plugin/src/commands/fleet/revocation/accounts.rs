//! Blocks the accounts that any selected cluster has seen with a username in the other clusters too.

use gatepass_api::{
    Marker,
    revocation::{
        Revocation,
        spread::{ReportedAccount, Spread, companion},
        verdict::{CONFIRMATION_TIMEOUT, Report},
    },
};
use reqwest::Method;
use serde_json::{Value, json};

use super::{AffectedRevocations, confirm, create, reply};
use crate::{
    cli::{RevokeArgs, SelectionArgs},
    commands::fleet::{
        Fleet,
        api::{Api, ApiError},
        receipt::{Reply, Row},
    },
    error::Error,
    text::escape::Escaped,
};

const OWN_ACCOUNT_WARNING: &str = "a reported account has your own UID or subject ID, so it was not blocked. Unless you once had \
                                   this name, the cluster that reported it may be compromised";

/// Updates the rows of the clusters that lacked an account. Returns the accounts that a retry must carry.
pub(super) fn spread(
    command: &RevokeArgs,
    block: &Revocation,
    fleet: &Fleet<'_>,
    rows: &mut [Row<AffectedRevocations>],
) -> Result<Vec<ReportedAccount>, Error> {
    let reports = rows
        .iter()
        .filter_map(|row| Some((row.cluster.as_str(), report_of(row)?)));
    let spread = Spread::new(&block.spec, &command.accounts, reports);
    let mut selection = SelectionArgs::default();
    let mut receivers = Vec::new();
    for row in rows {
        let Some(mut report) = report_of(row).cloned() else {
            continue;
        };
        match spread.is_needed(&report) {
            Ok(false) => {}
            Ok(true) => {
                selection.contexts.push(row.cluster.clone());
                receivers.push(row);
            }
            Err(verdict) => {
                report.verdict = verdict;
                row.reply = reply(std::slice::from_ref(block), report);
            }
        }
    }
    let accounts = spread.accounts();
    if receivers.is_empty() {
        return Ok(accounts);
    }
    for (source, account) in &spread.reports {
        let line = format!("Account from {source}: {}", account.account());
        fleet.ui.say(&Escaped(line).to_string());
    }
    let results = fleet.run(&selection, &command.connection, async |api: &Api| {
        block_accounts(api, block, &accounts, command.exact).await
    })?;
    // Both lists are sorted by the name of the context.
    for (row, mut new_row) in receivers.into_iter().zip(results.rows) {
        new_row.reply.details = new_row.reply.details.or(row.reply.details.take());
        *row = new_row;
    }
    Ok(accounts)
}

fn report_of(row: &Row<AffectedRevocations>) -> Option<&Report> {
    row.reply.details.as_ref()?.report.as_ref()
}

/// Blocks all accounts except the operator's, which a compromised cluster could report to lock them out.
async fn block_accounts(
    api: &Api,
    block: &Revocation,
    accounts: &[ReportedAccount],
    is_exact: bool,
) -> Result<Reply<AffectedRevocations>, ApiError> {
    let own_ids = own_ids(api).await?;
    let (own, others): (Vec<_>, Vec<_>) = accounts
        .iter()
        .cloned()
        .partition(|reported| own_ids.iter().any(|id| reported.account().has_id(id)));
    let revocations = [block.clone(), companion(block)];
    create(api, &revocations[1..], &others, false).await?;
    let report = confirm(api, &revocations, &others, is_exact, CONFIRMATION_TIMEOUT).await;
    let mut reply = reply(&revocations, report);
    if let Some(details) = reply.details.as_mut().filter(|_| !own.is_empty()) {
        details.accounts_warning = Some(OWN_ACCOUNT_WARNING);
    }
    Ok(reply)
}

/// The operator's UID and subject ID in a cluster.
async fn own_ids(api: &Api) -> Result<Vec<String>, ApiError> {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let review: Value = serde_json::from_slice(&api.send(Method::POST, path, Some(&review)).await?)?;
    let user = &review["status"]["userInfo"];
    // The session marker is a group in direct mode, and an extra attribute behind the gateway.
    let lists = [&user["groups"], &user["extra"]["gatepass.dev/session"]];
    let values = lists.into_iter().filter_map(Value::as_array).flatten();
    let ids = values.filter_map(|value| Some(Marker::parse(value.as_str()?)?.subject_id()));
    Ok(ids.chain(user["uid"].as_str()).map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use gatepass_api::revocation::spread::ANNOTATION;

    use super::*;
    use crate::commands::fleet::api::tests::fake_api;

    #[tokio::test]
    async fn skips_the_operators_own_account() {
        let id = "a".repeat(26);
        let marker = [format!("gatepass:session:{id}-{id}:1790000000:1790000600:{id}")];
        let accounts = [format!("{id},p,x"), "x,p,7".into(), "leaver,p,8".into()];
        let accounts: [ReportedAccount; 3] = accounts.map(|text| text.parse().unwrap());
        let spec = json!({"target": {"user": "alice"}, "blockIssuance": true});
        let block = Revocation::new("r".into(), serde_json::from_value(spec).unwrap());
        for user in [
            json!({"uid": "7", "groups": marker}),
            json!({"uid": "7", "extra": {"gatepass.dev/session": marker}}),
        ] {
            let review = (201, json!({"status": {"userInfo": user}}));
            let (api, fake) = fake_api(vec![review, (201, json!({})), (403, json!({}))]);
            let reply = block_accounts(&api, &block, &accounts, false).await.unwrap();
            assert_eq!(reply.details.unwrap().accounts_warning, Some(OWN_ACCOUNT_WARNING));
            fake.next();
            let created: Value = serde_json::from_slice(&fake.next().body).unwrap();
            assert_eq!(
                created["metadata"]["annotations"][ANNOTATION],
                r#"["leaver,p,8"]"#
            );
        }
    }
}
