//! Compares CA bundles as sets, because an issuer reorders its bundle while it replaces a CA.

use crate::config::settings::{certificates_without, normalize_certificates};

/// Whether two PEM bundles have the same certificates. `None` stands for the system's CAs.
pub fn same_cas(one: Option<&str>, other: Option<&str>) -> bool {
    one.map(sorted) == other.map(sorted)
}

/// One common certificate is enough, because the old and the new CA overlap during a rotation.
pub fn share_a_ca(bundle: &str, other: &str) -> bool {
    let other = normalize_certificates(other);
    certificates_without(bundle, other.as_deref()) != normalize_certificates(bundle)
}

/// A bundle's distinct certificates in a fixed order. Returns an invalid bundle unchanged.
pub fn sorted(bundle: &str) -> String {
    let mut blocks = pem::parse_many(bundle).unwrap_or_default();
    blocks.sort_by(|one, other| one.contents().cmp(other.contents()));
    blocks.dedup();

    normalize_certificates(&pem::encode_many(&blocks)).unwrap_or_else(|| bundle.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bundle(names: &[&str]) -> String {
        let encode = |name: &&str| pem::encode(&pem::Pem::new("CERTIFICATE", *name));
        names.iter().map(encode).collect()
    }

    #[test]
    fn ignores_only_order_and_repetition() {
        let pinned = bundle(&["old", "new"]);
        let matches = |names: &[&str]| same_cas(Some(&pinned), Some(&bundle(names)));

        assert!(matches(&["new", "old"]));
        assert!(matches(&["new", "old", "new"]));
        assert!(!matches(&["new"]));
        assert!(!matches(&["old", "new", "other"]));
    }

    #[test]
    fn invalid_bundle_matches_nothing_else() {
        assert!(!same_cas(Some("invalid"), None));
        assert!(!same_cas(Some("invalid"), Some("also invalid")));
    }
}
