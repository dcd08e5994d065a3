//! Blocks the accounts that any selected cluster has seen with a username in the other clusters
//! too.
//!
//! A compromised cluster could report the operator's own account to lock them out. That account is
//! skipped, and the command fails.

use std::collections::BTreeMap;

use gatepass_api::Marker;
use gatepass_api::revocation::spread::{ReportedAccount, Spread, companion, to_object};
use gatepass_api::revocation::verdict::Report;
use gatepass_api::revocation::{Revocation, Target};
use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::error::Error;
use gatepass_client::text::escape::Escaped;
use reqwest::Method;
use serde_json::{Value, json};

use super::{AffectedRevocations, reply};
use crate::cli::{RevokeArgs, SelectionArgs};
use crate::commands::revocation::creation::confirm;
use crate::commands::revocation::store::Store as _;
use crate::fleet;
use crate::fleet::receipt::{Outcome, Reply, Row};
use crate::kubernetes::api::{Api, ApiError};
use crate::system::System;

const OWN_ACCOUNT_WARNING: &str = "a reported account has your own UID or subject ID, so it was \
    not blocked. Unless you once had this name, the cluster that reported it may be compromised";

/// Updates the rows of the clusters that lacked an account. Returns the accounts that a retry must
/// carry.
pub(super) fn spread(
    command: &RevokeArgs,
    block: &Revocation,
    system: &System<'_>,
    rows: &mut [Row<AffectedRevocations>],
) -> Result<Vec<ReportedAccount>, Error> {
    let reports = rows
        .iter()
        .filter_map(|row| Some((row.cluster.as_str(), report_of(row)?)));
    let spread = Spread::new(&block.spec, &command.accounts, reports);

    // The clusters that lack an account, by the provider at which the operator logs in to them.
    let mut receivers = BTreeMap::<_, Vec<_>>::new();
    let trusted = TrustedIssuersFile::new(system.paths.state_dir()).all()?;
    for row in rows {
        let Some(mut report) = report_of(row).cloned() else {
            continue;
        };
        match spread.is_needed(&report) {
            Ok(false) => {}
            Ok(true) => {
                let pins = trusted
                    .iter()
                    .find(|issuer| row.issuer.as_deref() == Some(issuer.url.as_str()));
                let own_provider = pins.map(|pins| pins.identity_provider.issuer.as_str());
                receivers.entry(own_provider).or_default().push(row);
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
        system.ui.say(&Escaped(line).to_string());
    }

    for (own_provider, receivers) in receivers {
        let selection = SelectionArgs {
            contexts: receivers.iter().map(|row| row.cluster.clone()).collect(),
            ..SelectionArgs::default()
        };
        let results = fleet::run(
            system,
            &selection,
            &command.connection,
            async |api: &Api| {
                block_accounts(api, block, &accounts, own_provider, command.exact).await
            },
        )?;

        // Both lists are sorted by the name of the context.
        for (row, mut new_row) in receivers.into_iter().zip(results.rows) {
            new_row.reply.details = new_row.reply.details.or(row.reply.details.take());
            *row = new_row;
        }
    }
    Ok(accounts)
}

fn report_of(row: &Row<AffectedRevocations>) -> Option<&Report> {
    row.reply.details.as_ref()?.report.as_ref()
}

/// Blocks all accounts except the operator's. An unknown `own_provider` may be any provider.
async fn block_accounts(
    api: &Api,
    block: &Revocation,
    accounts: &[ReportedAccount],
    own_provider: Option<&str>,
    is_exact: bool,
) -> Result<Reply<AffectedRevocations>, ApiError> {
    let own_ids = own_ids(api).await?;

    let mut skipped = Vec::new();
    let mut others = Vec::new();
    for reported in accounts {
        let account = reported.account();
        let is_other_provider = own_provider.is_some_and(|own| own != account.provider);
        if own_ids.contains(&account.subject_id) {
            skipped.push(Target::Uid(account.subject_id.clone()));
        } else if !own_ids.contains(&account.uid) {
            others.push(reported.clone());
        } else if is_other_provider {
            // This is another user, but a webhook cannot tell their UID from the operator's.
            others.push(reported.without_uid());
        } else {
            skipped.push(Target::Uid(account.uid.clone()));
        }
    }

    let revocations = [block.clone(), companion(block)];
    let object = to_object(&revocations[1], &others);
    api.create(&[object], false).await?;
    let report = confirm(api, &revocations, &others, is_exact).await;
    let mut reply = reply(&revocations, report);
    if skipped.is_empty() {
        return Ok(reply);
    }

    if reply.outcome == Outcome::Revoked {
        reply.outcome = Outcome::ProbablyMissed;
        reply.message = Some(
            "a reported account is your own, so it is not blocked here. Blocking it would lock you \
             out"
                .into(),
        );
    }
    if let Some(details) = &mut reply.details {
        details.accounts_warning = Some(OWN_ACCOUNT_WARNING);
        details.own_ids = skipped;
    }
    Ok(reply)
}

/// The operator's UID and subject ID in a cluster.
async fn own_ids(api: &Api) -> Result<Vec<String>, ApiError> {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let body = api.send(Method::POST, path, Some(&review)).await?;
    let response: Value = serde_json::from_slice(&body)?;
    let user = &response["status"]["userInfo"];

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
    use crate::kubernetes::api::tests::fake_api;

    #[tokio::test]
    async fn skips_the_operators_own_account() {
        let id = "a".repeat(26);
        let marker = [format!(
            "gatepass:session:{id}-{id}:1790000000:1790000600:{id}"
        )];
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
            let reply = block_accounts(&api, &block, &accounts, None, false)
                .await
                .unwrap();
            assert_eq!(
                reply.details.unwrap().accounts_warning,
                Some(OWN_ACCOUNT_WARNING)
            );
            fake.next();
            let created: Value = serde_json::from_slice(&fake.next().body).unwrap();
            assert_eq!(
                created["metadata"]["annotations"][ANNOTATION],
                r#"["leaver,p,8"]"#
            );
        }
    }

    #[tokio::test]
    async fn own_uid_fails_only_at_the_own_provider() {
        let spec = json!({"target": {"user": "alice"}, "blockIssuance": true});
        let conditions = json!([{"type": "Accepted", "reason": "Checked"}]);
        let stored = (
            200,
            json!({"spec": spec, "status": {"conditions": conditions}}),
        );
        let block = Revocation::new("r".into(), serde_json::from_value(spec).unwrap());
        let accounts = ["x,p,7".parse().unwrap()];

        for (own_provider, outcome, annotation, skipped) in [
            (
                "p",
                Outcome::ProbablyMissed,
                Value::Null,
                vec![Target::Uid("7".into())],
            ),
            ("other", Outcome::Revoked, json!(r#"["x,p,x"]"#), vec![]),
        ] {
            let review = (201, json!({"status": {"userInfo": {"uid": "7"}}}));
            let (api, fake) = fake_api([vec![review], vec![stored.clone(); 5]].concat());
            let reply = block_accounts(&api, &block, &accounts, Some(own_provider), true)
                .await
                .unwrap();
            assert_eq!(
                (reply.outcome, reply.details.unwrap().own_ids),
                (outcome, skipped)
            );

            fake.next();
            let created: Value = serde_json::from_slice(&fake.next().body).unwrap();
            assert_eq!(created["metadata"]["annotations"][ANNOTATION], annotation);
        }
    }
}
