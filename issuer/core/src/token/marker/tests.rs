//! The expected values were computed independently (with Python's hmac) from the protocol
//! specification.

use super::*;

const SESSION: &str = "wgpt3ylysjjcwdof44ls52t7nq-nhrfgzxfee7glty55p4hlz7qhi";

fn keys(keys: &[&[u8]]) -> MarkerKeys {
    MarkerKeys::new(
        keys.iter()
            .map(|key| MarkerKey::new(key).unwrap())
            .collect(),
    )
    .unwrap()
}

fn marker(groups: &[&str]) -> String {
    let key: Vec<u8> = (0..32).collect();
    let groups = groups.iter().copied();
    keys(&[&key]).create(
        "cluster-1",
        "idp:alice",
        groups,
        SESSION,
        Timestamp::from_unix(1_790_000_000),
        Timestamp::from_unix(1_790_000_600),
    )
}

#[test]
fn marker_matches_vector_in_any_group_order() {
    let expected =
        format!("gatepass:session:{SESSION}:1790000000:1790000600:fg3yhmpc4stcoyalirpy2tg4wm");
    assert_eq!(marker(&["sre", "dev", "Zoë"]), expected);
    assert_eq!(marker(&["dev", "Zoë", "sre"]), expected);
}

#[test]
fn marker_without_groups_matches_vector() {
    assert!(marker(&[]).ends_with(":rsudo5qopehib2y4jtc5uqrfxe"));
}

#[test]
fn key_needs_32_bytes_and_is_hidden_from_debug() {
    assert!(MarkerKey::new(&[7; 31]).is_none());
    assert_eq!(
        format!("{:?}", MarkerKey::new(&[7; 32]).unwrap()),
        "MarkerKey(..)"
    );
}

#[test]
fn marker_verifies_only_with_original_key_and_fields() {
    let key: Vec<u8> = (0..32).collect();
    let text = marker(&["sre", "dev"]);
    let marker = Marker::parse(&text).unwrap();
    let verify = |keys: &MarkerKeys, cluster: &str, name: &str, groups: &[&str]| {
        keys.verify(cluster, name, groups.iter().copied(), &marker)
    };

    let rotated_keys = keys(&[&[9; 32], &key]);
    assert!(verify(
        &rotated_keys,
        "cluster-1",
        "idp:alice",
        &["dev", "sre"]
    ));

    assert!(!verify(
        &rotated_keys,
        "cluster-2",
        "idp:alice",
        &["dev", "sre"]
    ));
    assert!(!verify(
        &rotated_keys,
        "cluster-1",
        "idp:bob",
        &["dev", "sre"]
    ));
    for groups in [
        &["dev"][..],
        &["dev", "sre", "ops"],
        &["dev", "sre", "sre"],
        &["devs", "re"],
    ] {
        assert!(
            !verify(&rotated_keys, "cluster-1", "idp:alice", groups),
            "{groups:?}"
        );
    }

    assert!(!verify(
        &keys(&[&[9; 32]]),
        "cluster-1",
        "idp:alice",
        &["dev", "sre"]
    ));

    let extended_marker = Marker {
        not_after: marker.not_after + 1,
        ..marker
    };
    assert!(!rotated_keys.verify(
        "cluster-1",
        "idp:alice",
        ["dev", "sre"].into_iter(),
        &extended_marker
    ));
}
