//! Identifies the configuration under which a credential was issued. A credential carries this
//! digest, so a replica needs no history of reloads, and it does not matter which replica reloads
//! first.

use std::collections::BTreeSet;

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::policy::mapping::{Mapping, NameSource, PrefixedClaim, RequiredClaim, Rule};
use crate::token::idp::IdentityProvider;

/// Digests of one identity provider's settings. Replicas of the next release must compute the same
/// ones, or an upgrade closes streams as if the rules had changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct PolicyDigest {
    /// Of the settings that decide which tokens are admitted.
    rules: Digest,
    pub username: Digest,
    pub groups: Digest,
    pub uid: Digest,
}

/// The start of a SHA-256 digest. It can be short, because only operators choose the input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Digest(u32);

impl PolicyDigest {
    /// Ignores the order of the rules and their messages, which change no decision.
    pub(super) fn new(idp: &IdentityProvider, mapping: &Mapping) -> Self {
        // A new field must be added to one of the digests.
        let Mapping {
            rules,
            username,
            groups,
            uid,
            extra,
            user_rules,
            never_verifies_email: _,
            // These are compared with each credential, so that a new provider affects few others.
            other_username_prefixes: _,
            other_group_prefixes: _,
        } = mapping;

        let of_mapping = |kind: &str, source: Option<&NameSource>| {
            Digest::of(&json!([idp.issuer, kind, source.map(describe_source)]))
        };
        let rules = json!([
            idp.certificate_authority,
            BTreeSet::from_iter(rules.iter().map(describe_rule)),
            BTreeSet::from_iter(user_rules.iter().map(|rule| rule.expression.source())),
            BTreeSet::from_iter(extra.iter().map(|(key, value)| (key, value.source()))),
        ]);

        Self {
            rules: Digest::of(&rules),
            username: of_mapping("username", Some(username)),
            groups: of_mapping("groups", groups.as_ref()),
            uid: of_mapping("uid", uid.as_ref()),
        }
    }

    /// The digests of the three claim mappings.
    pub fn mappings(&self) -> [Digest; 3] {
        [self.username, self.groups, self.uid]
    }
}

impl Digest {
    fn of(value: &Value) -> Self {
        let full = digest(&SHA256, value.to_string().as_bytes());
        let start = full.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        Self(u32::from_be_bytes(*start))
    }
}

fn describe_source(source: &NameSource) -> Vec<&str> {
    match source {
        NameSource::Claim(PrefixedClaim { claim, prefix }) => vec![claim, prefix],
        NameSource::Expression(expression) => vec![expression.source()],
    }
}

fn describe_rule(rule: &Rule) -> Vec<&str> {
    match rule {
        Rule::Claim(RequiredClaim { claim, value }) => vec![claim, value],
        Rule::Expression(condition) => vec![condition.expression.source()],
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::policy::mapping::{Condition, Expression};

    fn digest_with(rules: Vec<Rule>) -> PolicyDigest {
        let idp = IdentityProvider {
            issuer: "https://idp.test".into(),
            clients: Vec::new(),
            max_token_age: Duration::ZERO,
            certificate_authority: None,
        };
        let username = NameSource::Claim(PrefixedClaim {
            claim: "sub".into(),
            prefix: "ci:".into(),
        });
        let mapping = Mapping {
            rules,
            ..Mapping::new(username)
        };
        PolicyDigest::new(&idp, &mapping)
    }

    fn rules() -> Vec<Rule> {
        let required_claim = RequiredClaim {
            claim: "owner".into(),
            value: "example".into(),
        };
        let condition = Condition {
            expression: Expression::new("claims.ref == 'main'", "claims").unwrap(),
            message: String::new(),
        };
        vec![Rule::Claim(required_claim), Rule::Expression(condition)]
    }

    /// The expected numbers were computed with another implementation of SHA-256.
    #[test]
    fn digests_do_not_change_between_releases() {
        let expected = json!({
            "rules": 4_015_816_471_u32,
            "username": 3_169_258_319_u32,
            "groups": 1_662_842_145_u32,
            "uid": 638_136_278_u32,
        });

        assert_eq!(json!(digest_with(rules())), expected);
    }

    #[test]
    fn order_of_rules_does_not_matter() {
        let reversed = rules().into_iter().rev().collect();

        assert_eq!(digest_with(reversed), digest_with(rules()));
    }
}
