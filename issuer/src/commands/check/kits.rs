//! What `check --online` reports about the gateway's break-glass kits.

use std::error::Error;

use gatepass_break_glass::kit::Kit;
use gatepass_core::cluster::Cluster;
use gatepass_core::policy::authorize::BREAK_GLASS_GROUP;
use gatepass_enforcement::impersonation_probe;
use gatepass_enforcement::kubernetes::failure::error_message;
use k8s_openapi::api::authorization::v1::SubjectRulesReviewStatus;
use url::Url;

use super::{CheckResult, connect};
use crate::ca::pki::public_keys;
use crate::config::Configuration;

/// One line for each kit.
pub(super) fn check(cluster: &Cluster) -> Vec<CheckResult> {
    if !cluster.has_gateway {
        return Vec::new();
    }
    if cluster.break_glass.is_empty() {
        return vec![CheckResult::Warning(
            "break-glass: the gateway has no kit, so it admits nobody while the identity provider \
             is down. See docs/break-glass.md"
                .into(),
        )];
    }

    // Behind a proxy that terminates TLS, a kit may pin the gateway's own CA or the proxy's.
    let cas = [&cluster.replicas.ca, &cluster.issuer_ca]
        .into_iter()
        .flatten();
    let serving_keys: Vec<_> = cas.flat_map(|ca| public_keys(ca)).collect();
    let kits = cluster.break_glass.iter();
    kits.map(|kit| check_kit(kit, &cluster.url, &serving_keys))
        .collect()
}

/// Warns if an emergency session would have only the permissions that every user has.
pub(super) async fn check_binding(
    configuration: &Configuration,
    cluster: &Cluster,
) -> Option<CheckResult> {
    if cluster.break_glass.is_empty() {
        return None;
    }

    let reviews = tokio::try_join!(
        rules_of(BREAK_GLASS_GROUP, configuration),
        rules_of(impersonation_probe::NAME, configuration)
    );
    let problem = match reviews {
        Ok((session, anyone)) if session.resource_rules.len() > anyone.resource_rules.len() => {
            return None;
        }
        Ok((session, _)) => format!(
            "the group {BREAK_GLASS_GROUP} has no cluster-wide permissions ({}). Correct the chart \
             value breakGlassClusterRole, or the group's binding: see docs/break-glass.md",
            session
                .evaluation_error
                .as_deref()
                .unwrap_or("no binding grants any")
        ),
        Err(error) => format!("the permissions of an emergency session were not checked: {error}"),
    };
    Some(CheckResult::Warning(format!("break-glass: {problem}")))
}

/// Asks as a member of the group, because the issuer may not read roles or bindings.
async fn rules_of(
    group: &str,
    configuration: &Configuration,
) -> Result<SubjectRulesReviewStatus, Box<dyn Error>> {
    let api_server = connect(configuration).await?;
    let member = impersonation_probe::client(&api_server, group, &[])?;

    let rules = impersonation_probe::rules(member).await;
    Ok(rules.map_err(|error| error_message(&error))?)
}

fn check_kit(kit: &Kit, url: &str, serving_keys: &[Vec<u8>]) -> CheckResult {
    let name = format!("{}-{}", kit.payload().cluster, kit.ca_id());
    let gateway = kit
        .server()
        .filter(|server| Url::parse(&server.url) == Url::parse(url));
    let pinned_keys = gateway
        .map(|server| public_keys(&server.ca))
        .unwrap_or_default();

    if pinned_keys.iter().all(|key| serving_keys.contains(key)) {
        return CheckResult::Passed(format!("break-glass: the gateway accepts the kit {name}"));
    }
    CheckResult::Warning(format!(
        "break-glass: the kit {name} pins a serving CA that the gateway does not publish, so it \
         may fail on a machine without a current context. Replace the kit: see \
         docs/rotating-keys-by-hand.md#serving-certificate"
    ))
}

#[cfg(test)]
mod tests {
    use fakes::quorum::Quorum;
    use gatepass_break_glass::kit::{KitAlgorithm, SYSTEM_CAS, Server};

    use super::*;

    #[test]
    fn warns_about_a_kit_that_pins_a_replaced_ca() {
        let gateway = "https://gatepass.example.com";
        let [old, new] =
            [(); 2].map(|()| rcgen::generate_simple_self_signed([]).unwrap().cert.pem());

        for (url, ca, is_stale) in [
            (gateway, old.clone(), true),
            (gateway, format!("{new}{old}"), true),
            (gateway, new.clone(), false),
            (gateway, SYSTEM_CAS.into(), false),
            ("https://api.example.com", old, false),
        ] {
            let server = Server {
                url: url.into(),
                ca,
                issuer: None,
            };
            let result = check_kit(
                &Quorum::generate(Some(server), KitAlgorithm::EcdsaP384).kit,
                gateway,
                &public_keys(&new),
            );
            assert_eq!(
                matches!(result, CheckResult::Warning(_)),
                is_stale,
                "{result}"
            );
        }
    }
}
