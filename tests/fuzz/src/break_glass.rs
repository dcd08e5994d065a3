//! Fuzzes break-glass files and the messages that holders paste from a chat.

use std::sync::LazyLock;

use data_encoding::BASE64;
use gatepass_break_glass::armor;
use gatepass_break_glass::credential::{credential_id, verify_leaf};
use gatepass_break_glass::kit::{Kit, Payload};
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::Request;
use gatepass_ceremony::approver::{HolderResponse, RoundTwo};
use gatepass_ceremony::log::{Entry, Report};
use serde_json::json;

use crate::{Target, assert_terminal_safe, to_seeds};

const SHARE: &str = include_str!("../../../plugin/ceremony/src/tests/first_release/alice.share");
const REQUEST: &str = include_str!("../../../plugin/ceremony/src/tests/first_release/request.txt");
const RESPONSE: &str =
    include_str!("../../../plugin/ceremony/src/tests/first_release/keys/answer.txt");

static KIT: LazyLock<Kit> = LazyLock::new(|| Kit::parse(SHARE).expect("a kit"));

fn decode_payload(text: &str) -> Vec<u8> {
    let lines = text
        .lines()
        .skip_while(|line| !line.starts_with("-----BEGIN"))
        .skip(1);
    let base64: String = lines.take_while(|line| !line.starts_with('-')).collect();
    BASE64.decode(base64.as_bytes()).expect("base64")
}

/// An armored message, its JSON payload, the JSON of a break-glass request, a log, or a
/// certificate.
pub(crate) const MESSAGES: Target = Target {
    name: "break-glass-messages",
    seeds: || {
        let request_json = String::from(armor::read::<Request>(REQUEST).expect("a request"));
        let log =
            json!({"time": "2026-01-01T00:00:00Z", "event": {"asked": request_json}}).to_string();
        let armored_texts = [SHARE, REQUEST, RESPONSE];
        let certificate = vec![KIT.certificate().expect("a CA").to_vec()];
        [
            to_seeds(armored_texts),
            armored_texts.map(decode_payload).into(),
            to_seeds([request_json, log]),
            certificate,
        ]
        .concat()
    },
    run: |input| {
        // The gateway parses certificates from unauthenticated clients.
        assert!(
            verify_leaf(&KIT, input, "https://gatepass.test").is_err(),
            "a forged certificate must be rejected"
        );
        let text = String::from_utf8_lossy(input).into_owned();
        let mut requests = Vec::from_iter(Request::try_from(text.clone()));
        for message in [&text, &BASE64.encode(input)] {
            let _ = (
                armor::read::<HolderResponse>(message),
                armor::read::<RoundTwo>(message),
            );
            requests.extend(armor::read::<Request>(message));
            match Kit::parse(message) {
                Ok(kit) => assert_eq!(kit.hash(), KIT.hash(), "a forged kit must be rejected"),
                Err(error) => assert_terminal_safe(&error.to_string()),
            }
        }
        for request in requests {
            let _ = request.message(&KIT);
            for (_, value) in request.describe(&KIT) {
                assert!(!value.contains(char::is_control), "{value:?}");
            }
        }
        let mut report = Report::default();
        report.add("log", &text, std::slice::from_ref(&KIT));
        assert_terminal_safe(&report.to_string());
    },
};

macro_rules! p384_sample {
    ($file:literal) => {
        include_str!(concat!(
            "../../../plugin/ceremony/src/tests/approvals/",
            $file
        ))
    };
}

static P384_KIT: LazyLock<Kit> =
    LazyLock::new(|| Kit::parse(p384_sample!("alice.share")).expect("a kit"));

/// For a P-384 kit: a certificate, or the JSON of the kit, its payload, a response or a log entry.
pub(crate) const APPROVALS: Target = Target {
    name: "break-glass-approvals",
    seeds: || {
        let armored_texts = [
            p384_sample!("session.crt"),
            p384_sample!("alice.share"),
            p384_sample!("answer.txt"),
        ];
        [
            armored_texts.map(decode_payload).into(),
            to_seeds([json!(P384_KIT.payload()).to_string()]),
            p384_sample!("log.jsonl").lines().map(Vec::from).collect(),
        ]
        .concat()
    },
    run: |input| {
        let _ = credential_id(input);
        if verify_leaf(&P384_KIT, input, "https://gatepass.test").is_ok() {
            let genuine = decode_payload(p384_sample!("session.crt"));
            assert_eq!(input, genuine, "a changed certificate must be rejected");
        }

        let message = BASE64.encode(input);
        let _ = armor::read::<HolderResponse>(&message);
        if let Err(error) = Kit::parse(&message) {
            assert_terminal_safe(&error.to_string());
        }

        // Anyone can compute the checksum, so it must not shield the payload from this target.
        if let Ok(payload) = serde_json::from_slice::<Payload>(input)
            && let Ok(kit) = Kit::with_checksum(&payload)
        {
            assert!(kit.threshold() >= 2 && !kit.ca_subject().is_empty());
        }

        if let Ok(Entry { event, .. }) = serde_json::from_slice(input)
            && let Some(grant) = event.verify_grant(&P384_KIT)
        {
            assert_eq!(Name::join(&grant.holders), "alice, bob");
        }
    },
};
