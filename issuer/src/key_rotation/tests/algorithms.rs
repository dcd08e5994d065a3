//! Which algorithm a rotation gives the client CA.

use KeyAlgorithm::{EcdsaP256, EcdsaP384};

use super::*;
use crate::ca::pki;

impl Fixture {
    fn with_algorithm(algorithm: KeyAlgorithm) -> Self {
        let fixture = Self::new("keyRotation: {interval: 1d}\n");
        let mut keys = fixture.keys();
        keys.signing = generate_key_set(algorithm, NOW).unwrap();
        fixture.store(&keys);
        fixture
    }

    fn newest_algorithm(&self) -> KeyAlgorithm {
        pki::key_algorithm(&self.keys().newest().verifying.ca_certificate).unwrap()
    }

    async fn rotate(&self, is_emergency: bool, algorithm: Option<KeyAlgorithm>) {
        self.pod("a")
            .start(is_emergency, algorithm, NOW)
            .await
            .unwrap();
    }

    /// Asserts that the command fails without changing anything, and returns its message.
    async fn refusal(&self, algorithm: KeyAlgorithm) -> String {
        let before = self.api_server.state().objects.clone();
        let result = self.pod("a").start(false, Some(algorithm), NOW).await;

        assert!(self.api_server.state().objects == before);
        assert_eq!(self.dropped_keys(), DroppedKeys::default());
        result.map(drop).unwrap_err().to_string()
    }
}

#[tokio::test]
async fn command_keeps_the_algorithm() {
    for algorithm in KeyAlgorithm::ALL {
        let fixture = Fixture::with_algorithm(algorithm);
        for is_emergency in [false, true] {
            fixture.rotate(is_emergency, None).await;
            assert_eq!(fixture.newest_algorithm(), algorithm);
        }
    }
}

#[tokio::test]
async fn schedule_keeps_the_algorithm() {
    for algorithm in KeyAlgorithm::ALL {
        let fixture = Fixture::with_algorithm(algorithm);
        fixture.run(&["a"], NOW.add_seconds(DAY)).await.unwrap();
        assert_eq!(
            (fixture.step(), fixture.newest_algorithm()),
            ("trust", algorithm)
        );
    }
}

#[tokio::test]
async fn emergency_keeps_the_algorithm_while_the_secret_is_damaged() {
    let fixture = Fixture::with_algorithm(EcdsaP256);
    let mut keys = fixture.keys();
    let certificate = &mut keys.signing.verifying.ca_certificate;
    std::fs::write(fixture.directory.path().join("ca.crt"), &certificate).unwrap();
    certificate.truncate(100);
    fixture.store(&keys);

    fixture.rotate(true, None).await;
    assert_eq!(fixture.newest_algorithm(), EcdsaP256);
}

#[tokio::test]
async fn flag_changes_the_algorithm() {
    for (old, new) in [(EcdsaP256, EcdsaP384), (EcdsaP384, EcdsaP256)] {
        for is_emergency in [false, true] {
            let fixture = Fixture::with_algorithm(old);
            fixture.rotate(is_emergency, Some(new)).await;
            assert_eq!(fixture.newest_algorithm(), new);
        }
    }
}

#[tokio::test]
async fn flag_joins_a_rotation_to_the_same_algorithm() {
    let fixture = Fixture::with_algorithm(EcdsaP256);
    fixture.rotate(false, Some(EcdsaP384)).await;
    let started = fixture.keys();

    fixture.rotate(false, Some(EcdsaP384)).await;
    assert!(fixture.keys() == started);
}

#[tokio::test]
async fn only_an_emergency_reverses_a_running_migration() {
    let fixture = Fixture::with_algorithm(EcdsaP256);
    fixture.rotate(false, Some(EcdsaP384)).await;
    for step in ["`trust`", "`sign`", "`overlap`"] {
        let message = fixture.refusal(EcdsaP256).await;
        let way_back = "--emergency --algorithm ecdsa-p256";
        assert!(
            message.contains(step) && message.contains(way_back),
            "{message}"
        );
        fixture.run(&["a", "b"], NOW).await.unwrap();
    }

    fixture.rotate(true, Some(EcdsaP256)).await;
    assert_eq!(fixture.newest_algorithm(), EcdsaP256);
}
