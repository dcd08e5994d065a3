//! Kits for a fleet, whose requests and certificates list gateways.

use gatepass_break_glass::certificate::LeafError;
use gatepass_break_glass::issuers::{IssuersError, MAX_ISSUERS};
use gatepass_break_glass::request::{RequestError, Terms};

use super::*;

const EU: &str = "https://eu.example";
const US: &str = "https://us.example:8443";

fn fleet_spec() -> KitSpec {
    let passphrase: &[&str] = &["passphrase"];
    KitSpec {
        server: None,
        ..spec(2, &[("alice", passphrase), ("bob", passphrase)])
    }
}

pub(super) fn generate_fleet_kit() -> (Kit, Vec<Share>) {
    generate(fleet_spec(), KitAlgorithm::Ed25519, &mut OsRng).unwrap()
}

fn issuers(urls: &[&str]) -> Result<Issuers, IssuersError> {
    Vec::from_iter(urls.iter().map(ToString::to_string)).try_into()
}

pub(super) fn grant(kit: &Kit, shares: &[Share], urls: &[&str]) -> Grant {
    let kind = certificate_request(kit, 3600);
    let ceremony = Ceremony::begin(
        kit,
        name("alice"),
        NOW,
        kind,
        issuers(urls).unwrap(),
        shares,
        &mut OsRng,
    );
    ceremony.unwrap().finish().unwrap()
}

#[test]
fn certificate_is_valid_only_at_listed_gateways() {
    let (kit, shares) = generate_fleet_kit();
    let kit = Kit::parse(&kit.file_contents()).unwrap();
    let certificate = pem::parse(grant(&kit, &shares, &[US, EU]).certificate.unwrap().pem).unwrap();
    let verify_at = |issuer| verify_leaf(&kit, certificate.contents(), issuer).map(drop);
    assert_eq!((verify_at(EU), verify_at(US)), (Ok(()), Ok(())));
    for other in [
        "https://dev.example",
        "https://us.example",
        "https://eu.example.org",
        "https://eu",
        "",
    ] {
        assert_eq!(verify_at(other), Err(LeafError::OtherIssuers), "{other}");
    }
}

/// Holders and gateways may run different releases, so the encoding must never change.
#[test]
fn list_has_a_stable_encoding() {
    let (kit, shares) = generate_fleet_kit();
    let request = grant(&kit, &shares, &["https://b", "https://a", "https://b"]).request;
    let extension = b"\x30\x28\x06\x09\x2b\x06\x01\x04\x01\x81\xfd\x59\x02\x01\x01\xff\
                      \x04\x18\x30\x16\x0c\x09https://a\x0c\x09https://b";
    assert!(request.message(&kit).unwrap().ends_with(extension));
    assert!(String::from(request).contains(r#""issuers":["https://a","https://b"]"#));
}

#[test]
fn holders_see_every_gateway() {
    let (kit, shares) = generate_fleet_kit();
    let request = grant(&kit, &shares, &[US, EU]).request;
    let drill = Request::new(Terms {
        ask: RequestKind::Drill {},
        ..request.terms().clone()
    });
    for request in [request, drill] {
        let rows = request.describe(&kit);
        assert!(
            rows.contains(&("gateways", format!("2 in total:\n{EU}\n{US}"))),
            "{rows:?}"
        );
    }
}

#[test]
fn holders_sign_a_list_only_with_a_fleet_kit() {
    let (fleet_kit, fleet_shares) = generate_fleet_kit();
    let (kit, shares) = generate_kit(2);
    let fleet_request = grant(&fleet_kit, &fleet_shares, &[EU]).request;
    let request = grant(&kit, &shares[..2], &[]).request;
    for (kit, request, urls) in [(&fleet_kit, fleet_request, &[][..]), (&kit, request, &[EU])] {
        let modified = Request::new(Terms {
            issuers: issuers(urls).unwrap(),
            ..request.terms().clone()
        });
        assert!(
            matches!(modified.message(kit), Err(RequestError::Terms(_))),
            "{urls:?}"
        );
    }
}

#[test]
fn rejects_deceptive_urls() {
    let too_long = format!("https://{}", "a".repeat(193));
    for url in [
        "",
        "prod",
        "https://",
        "http://eu.example",
        "https://dev.example@eu.example",
        "https://dev.example https://eu.example",
        "https://dev.example\nhttps://eu.example",
        "https://\u{435}u.example",
        "https://eu.example/\u{1b}[2K",
        &too_long,
    ] {
        let parsed = serde_json::from_value::<Issuers>(serde_json::json!([EU, url]));
        let error = parsed.unwrap_err();
        assert!(
            error.to_string().contains("is not an issuer URL"),
            "{error}"
        );
    }
    assert!(issuers(&["https://[::1]:8443", &too_long[..200]]).is_ok());
}

#[test]
fn limits_the_number_of_gateways() {
    let list = |count| {
        Issuers::try_from(Vec::from_iter(
            (0..count).map(|index| format!("https://c{index}")),
        ))
    };
    assert!(list(MAX_ISSUERS).is_ok());
    assert_eq!(list(MAX_ISSUERS + 1), Err(IssuersError::TooMany(101)));
}

#[test]
fn fleet_kit_names_no_cluster() {
    let (kit, _) = generate_fleet_kit();
    let file = pem::parse(kit.file_contents()).unwrap();
    let file = str::from_utf8(file.contents()).unwrap();
    for (from, to) in [
        (r#"\"issuer\":null"#, r#"\"issuer\":\"https://eu.example\""#),
        (r#"\"issuer\":null"#, r#"\"server\":\"https://eu.example\""#),
        (r#"\"issuer\":null"#, r#"\"serverCa\":\"PEM\""#),
        (r#"\"fleet\":true"#, r#"\"fleet\":false"#),
    ] {
        let changed = pem::encode(&pem::Pem::new("GATEPASS KIT", file.replace(from, to)));
        let error = Kit::parse(&changed).unwrap_err().to_string();
        assert!(error.contains("either be for a fleet"), "{to}: {error}");
    }
}

/// Earlier releases reject unknown members.
#[test]
fn single_cluster_kit_and_request_have_no_fleet_members() {
    let (kit, shares) = generate_kit(2);
    let members = |json: String| {
        let object: serde_json::Map<_, _> = serde_json::from_str(&json).unwrap();
        let mut names = Vec::from_iter(object.keys().cloned());
        names.sort();
        names.join(" ")
    };
    assert_eq!(
        members(serde_json::to_string(kit.payload()).unwrap()),
        "cluster created holders issuer keys server serverCa version"
    );
    assert_eq!(
        members(grant(&kit, &shares[..2], &[]).request.into()),
        "ask by kit signers time"
    );
}
