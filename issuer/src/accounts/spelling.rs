//! Compares a revoked name with the names that an issuer has seen.
//!
//! Two names are spellings of each other if they differ only in these ways:
//!
//! - Their letter case differs, or one lacks a zero-width joiner that the other has.
//! - One has an `@domain`, and the other has none.
//! - One has a prefix that the other lacks. This can be a prefix from the issuer's configuration,
//!   or any text that ends in `:`, `/` or `#`.
//! - They have different prefixes, each of which is from the configuration or is a single word such
//!   as `okta:`.

use gatepass_escape::JOINERS;
use strsim::osa_distance;

/// The characters that end a prefix, as in `oidc:bob` or `https://idp.example.com#bob`.
const PREFIX_ENDS: [char; 3] = [':', '/', '#'];

/// A name without its letter case, joiners and prefix.
pub(super) struct Spelling {
    /// The name before its `@domain`: once whole, and once without each configured prefix that it
    /// has.
    names: Vec<String>,
    /// Those names or, if it has no configured prefix, also the name without one such as `okta:`.
    /// None starts with a separator.
    stems: Vec<String>,
    domain: Option<String>,
}

impl Spelling {
    /// `prefixes` are the configured username and group prefixes, in lower case.
    pub(super) fn new<'a>(name: &str, prefixes: impl IntoIterator<Item = &'a String>) -> Self {
        let name = name.to_lowercase().replace(JOINERS, "");
        let (local, domain) = match name.rsplit_once('@') {
            Some((local, domain)) if !local.is_empty() => (local, Some(domain.to_owned())),
            _ => (name.as_str(), None),
        };

        // The names of all guests in Entra ID end with this, so its `#` does not end a prefix.
        let local = local.strip_suffix("#ext#").unwrap_or(local);
        let unprefixed = prefixes
            .into_iter()
            .filter_map(|prefix| local.strip_prefix(prefix.as_str()));
        let names: Vec<_> = unprefixed.chain([local]).collect();

        // A name has one prefix. A further segment tells names apart, and so does the start of a
        // path such as `payments/admins`.
        let split = local
            .split_once([':', '#'])
            .filter(|(prefix, _)| names.len() == 1 && !prefix.contains('/'));
        let stems = names.iter().copied().chain(split.map(|(_, stem)| stem));
        let stems = stems.map(|stem| stem.trim_start_matches(PREFIX_ENDS));

        Self {
            stems: stems
                .filter(|stem| !stem.is_empty())
                .map(str::to_owned)
                .collect(),
            names: names.into_iter().map(str::to_owned).collect(),
            domain,
        }
    }

    /// Whether the names differ at most in letter case, a prefix, or a domain that one of them
    /// omits. Two domains are two users.
    pub(super) fn matches(&self, other: &Self) -> bool {
        let has_same_domain =
            self.domain.is_none() || other.domain.is_none() || self.domain == other.domain;
        let has_same_stem = self.stems.iter().any(|stem| other.stems.contains(stem));
        has_same_domain
            && (has_same_stem || self.adds_prefix_to(other) || other.adds_prefix_to(self))
    }

    /// A long prefix may be left out, but not replaced: pipelines and nested groups often differ
    /// only in the middle.
    fn adds_prefix_to(&self, other: &Self) -> bool {
        let whole = self
            .names
            .last()
            .expect("the whole name is always included");
        let mut prefixes = other
            .names
            .iter()
            .filter(|name| !name.is_empty())
            .filter_map(|name| whole.strip_suffix(name.as_str()));
        prefixes.any(|prefix| prefix.ends_with(PREFIX_ENDS))
    }
}

/// If the names are similar, returns their edit distance. They are similar if one contains the
/// other, or if `revoked` is one typo away from `seen` or a part of it. For example, `alcie` is
/// similar to `idp:alice` and `alice@example.com`.
pub(super) fn similarity(seen: &str, revoked: &str) -> Option<usize> {
    let seen = seen.to_lowercase();
    let revoked = revoked.to_lowercase();
    let mut parts = seen.split([':', '/', '#', '@']).chain([seen.as_str()]);
    // Compare lengths first, because the edit distance to a very long name is slow to compute. One
    // typo changes the length by at most four bytes.
    let is_one_typo_away =
        |part: &str| part.len().abs_diff(revoked.len()) <= 4 && osa_distance(part, &revoked) <= 1;
    let is_similar =
        seen.contains(&revoked) || revoked.contains(&seen) || parts.any(is_one_typo_away);
    is_similar.then(|| osa_distance(&seen, &revoked))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(name: &str, other: &str) -> bool {
        let prefixes = ["corp-".to_owned()];
        let [name, other] = [name, other].map(|name| Spelling::new(name, &prefixes));
        assert_eq!(name.matches(&other), other.matches(&name));
        name.matches(&other)
    }

    #[test]
    fn missing_joiner_is_another_spelling() {
        let seen = Spelling::new("برنامه\u{200c}نویسان", []);
        assert!(seen.matches(&Spelling::new("برنامهنویسان", [])));
    }

    #[test]
    fn ignores_case_prefix_and_omitted_domain() {
        for (name, other) in [
            ("bob", "Bob"),
            ("émile", "ÉMILE"),
            ("bob", "oidc:bob"),
            ("okta:bob", "oidc:bob"),
            ("bob", "corp/bob"),
            ("bob", "https://idp.example.com/realms/a#bob"),
            ("bob", "CORP-bob"),
            ("oidc:bob", "corp-bob"),
            ("corp-bob", "https://idp.example.com#bob"),
            ("admins", "/payments/admins"),
            ("oidc:admins", "oidc:/admins"),
            (
                "repo:acme/shop:ref:refs/heads/main",
                "github:repo:acme/shop:ref:refs/heads/main",
            ),
            ("bob", "bob@example.com"),
            ("bob", "oidc:Bob@Example.com"),
            ("bob@example.com", "corp-bob@EXAMPLE.com"),
            ("bob_a.com#EXT#@b.com", "oidc:bob_a.com#ext#@b.com"),
        ] {
            assert!(matches(name, other), "{name} {other}");
        }
    }

    #[test]
    fn keeps_other_users_apart() {
        for (name, other) in [
            ("dan", "dana"),
            ("bob", "jimbob"),
            ("bob", "jim-bob"),
            ("bob", "bob:admin"),
            ("bob@a.com", "bob@b.com"),
            ("bob@a.com", "oidc:bob@b.com"),
            ("bob@a.com", "eve@a.com"),
            ("bob_a.com#EXT#@b.com", "eve_a.com#EXT#@b.com"),
            ("bob/", "eve/"),
            ("bob:", "eve:"),
            (
                "repo:acme/shop:ref:refs/heads/main",
                "repo:acme/blog:ref:refs/heads/main",
            ),
            (
                "repo:acme/shop:environment:prod",
                "repo:acme/blog:environment:prod",
            ),
            ("corp-acme/shop", "corp-partner/shop"),
            ("corp-shop:deploy", "corp-blog:deploy"),
            ("/payments/admins", "/search/admins"),
            ("/payments/admins", "/admins"),
            ("payments/admins", "search/admins"),
            ("https://a.example.com#bob", "https://b.example.com#bob"),
            ("@bob", "@eve"),
        ] {
            assert!(!matches(name, other), "{name} {other}");
        }
    }
}
