//! Fuzzes break-glass files and the messages that holders paste from a chat.

use std::sync::LazyLock;

use data_encoding::BASE64;
use gatepass_break_glass::armor;
use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::request::Request;
use gatepass_ceremony::approver::{HolderResponse, RoundTwo};
use gatepass_ceremony::log::Report;
use serde_json::json;

use crate::{Target, assert_terminal_safe, to_seeds};

const SHARE: &str = include_str!("../../../plugin/ceremony/src/tests/first_release/alice.share");
const REQUEST: &str = include_str!("../../../plugin/ceremony/src/tests/first_release/request.txt");
const RESPONSE: &str =
    include_str!("../../../plugin/ceremony/src/tests/first_release/keys/answer.txt");

static KIT: LazyLock<Kit> = LazyLock::new(|| Kit::parse(SHARE).expect("a kit"));

/// An armored message, its JSON payload, the JSON of a break-glass request, a log, or a
/// certificate.
pub(crate) const MESSAGES: Target = Target {
    name: "break-glass-messages",
    seeds: || {
        let decode_payload = |text: &str| {
            let lines = text
                .lines()
                .skip_while(|line| !line.starts_with("-----BEGIN"))
                .skip(1);
            let base64: String = lines.take_while(|line| !line.starts_with('-')).collect();
            BASE64.decode(base64.as_bytes()).expect("base64")
        };
        let request_json = String::from(armor::read::<Request>(REQUEST).expect("a request"));
        let log =
            json!({"time": "2026-01-01T00:00:00Z", "event": {"asked": request_json}}).to_string();
        let armored_texts = [SHARE, REQUEST, RESPONSE];
        let certificate = vec![KIT.certificate().to_vec()];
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
            KIT.verify_leaf(input, "https://gatepass.test").is_err(),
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
