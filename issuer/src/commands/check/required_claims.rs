//! Names the claims that each identity provider's tokens must have. Helm can drop such a rule
//! without an error, and the issuer cannot know that it is missing.

use gatepass_core::cluster::Cluster;
use gatepass_core::policy::mapping::Rule;

/// One line for each identity provider.
pub(crate) fn describe(cluster: &Cluster) -> String {
    let mut lines = String::new();
    for authenticator in &cluster.authenticators {
        let provider = &authenticator.idp.issuer;
        let rules = describe_rules(&authenticator.mapping.rules);
        lines += &format!("Required claims from {provider}: {rules}\n");
    }
    lines
}

fn describe_rules(rules: &[Rule]) -> String {
    if rules.is_empty() {
        return "none".into();
    }

    let describe_rule = |rule: &Rule| match rule {
        Rule::Claim(required) => format!("{}={:?}", required.claim.escape_debug(), required.value),
        Rule::Expression(condition) => {
            format!("the expression {:?}", condition.expression.source())
        }
    };
    let rules: Vec<_> = rules.iter().map(describe_rule).collect();
    rules.join(", ")
}
