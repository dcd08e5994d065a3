use super::*;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
const UNSCHEDULED: Timing = Timing {
    session_max_age: Duration::from_secs(3600),
    due_at: None,
};

fn key_set(name: &str) -> IssuerKeySet {
    IssuerKeySet {
        ca_key: format!("{name} CA key"),
        verifying: VerifyingKeys {
            ca_certificate: format!("{name} CA"),
            marker_key: format!("{name} marker"),
        },
    }
}

/// The keys before a rotation from `old` to `new`, at each of its steps, and after it.
fn steps() -> [Keys; 6] {
    let mut keys = Keys {
        signing: key_set("old"),
        rotation: Rotation::default(),
    };
    [(); 6].map(|()| {
        let next = keys.clone().start(key_set("new"));
        let next = next.unwrap_or_else(|| keys.clone().advance(NOW));
        std::mem::replace(&mut keys, next)
    })
}

fn trusts(keys: &Keys, signer: &IssuerKeySet) -> bool {
    keys.signing == *signer || keys.rotation.step.other_keys() == Some(&signer.verifying)
}

#[test]
fn replicas_one_step_apart_trust_each_other() {
    let steps = steps();
    let names = steps.each_ref().map(|keys| keys.rotation.step.name());
    assert_eq!((&names[..5], names[5]), (&Step::NAMES[..], "idle"));
    for pair in steps.windows(2) {
        assert!(trusts(&pair[0], &pair[1].signing) && trusts(&pair[1], &pair[0].signing));
    }
    let trusts_old = steps.each_ref().map(|keys| trusts(keys, &key_set("old")));
    assert_eq!(trusts_old, [true, true, true, true, false, false]);
}

#[test]
fn time_ends_no_step_that_waits_for_replicas() {
    let [_, trust, sign, _, remove, _] = steps();
    for keys in [trust, sign, remove] {
        let action = keys.rotation.next_action(UNSCHEDULED, Timestamp::MAX);
        assert_eq!(action, Some(Action::AwaitReplicas));
    }
}

#[test]
fn overlap_outlasts_every_session() {
    let [_, _, _, overlap, ..] = steps();
    let timing = Timing {
        due_at: Some(NOW),
        ..UNSCHEDULED
    };
    assert_eq!(
        overlap.rotation.next_action(timing, NOW.add_seconds(3719)),
        None
    );
    assert_eq!(
        overlap.rotation.next_action(timing, NOW.add_seconds(3720)),
        Some(Action::Advance)
    );
}

#[test]
fn schedule_starts_rotation_when_due() {
    let timing = Timing {
        due_at: Some(NOW),
        ..UNSCHEDULED
    };
    assert_eq!(
        Rotation::default().next_action(timing, NOW.add_seconds(-1)),
        None
    );
    assert_eq!(
        Rotation::default().next_action(timing, NOW),
        Some(Action::Start)
    );
    assert_eq!(
        Rotation::default().next_action(UNSCHEDULED, Timestamp::MAX),
        None
    );
}

#[test]
fn starts_only_when_idle() {
    let can_start = steps().map(|keys| keys.start(key_set("other")).is_some());
    assert_eq!(can_start, [true, false, false, false, false, true]);
}

#[test]
fn keeps_retired_keys_as_long_as_sudo_requests() {
    let [.., mut keys] = steps();
    keys = keys.start(key_set("third")).unwrap();
    for _ in 0..4 {
        keys = keys.advance(NOW.add_seconds(1));
    }
    assert!(
        keys.rotation
            .retired_keys()
            .eq(["old marker", "new marker"])
    );
    let expiry = NOW.add_seconds(30 * 24 * 3600);
    assert_eq!(
        keys.rotation
            .next_action(UNSCHEDULED, expiry - Duration::from_secs(1)),
        None
    );
    assert_eq!(
        keys.rotation.next_action(UNSCHEDULED, expiry),
        Some(Action::Advance)
    );
    assert!(
        keys.advance(expiry)
            .rotation
            .retired_keys()
            .eq(["new marker"])
    );
}

#[test]
fn old_ca_key_is_not_kept() {
    let [_, _, sign, ..] = steps();
    assert!(!sign.stored_rotation().contains("CA key"));
}

#[test]
fn stored_rotation_applies_only_to_its_marker_key() {
    for keys in steps() {
        let text = keys.stored_rotation();
        assert_eq!(Rotation::parse(&text, "replaced by hand"), None);
        assert_eq!(
            Rotation::parse(&text, &keys.signing.verifying.marker_key),
            Some(keys.rotation)
        );
    }
}

#[test]
fn reads_first_format() {
    let stored = [
        r#""step":"idle","retired":[]"#,
        r#""step":"trust","new":{"caKey":"new CA key","caCertificate":"new CA","markerKey":"new marker"},"retired":[]"#,
        r#""step":"sign","old":{"caCertificate":"old CA","markerKey":"old marker"},"retired":[]"#,
        r#""step":"overlap","old":{"caCertificate":"old CA","markerKey":"old marker"},"since":1790000000,"retired":[]"#,
        r#""step":"remove","retired":[{"markerKey":"old marker","until":1792592000}]"#,
    ];
    for (members, keys) in stored.into_iter().zip(steps()) {
        let text = format!(r#"{{"belongsTo":"lvuzxlvtr4cvmwaywfa7keohuy",{members}}}"#);
        assert_eq!(Rotation::parse(&text, "marker\n"), Some(keys.rotation));
    }
}
