use gatepass_api::sudo::SudoRequest;
use gatepass_core::policy::detection::Event;
use insta::assert_snapshot;

use super::*;
use crate::routes::tests::{NOW, TestIssuer};

const REASON: &str = "INC-42 <!channel> & [Approve](https://evil.test)";

fn role_message(changes: Value) -> Message {
    let mut request = json!({
        "id": "k7qf2m5x",
        "user": "alice@example.com",
        "session": "s",
        "role": "admin",
        "reason": REASON,
        "seconds": 1800,
        "state": "waiting",
        "asked": "2026-09-21T14:13:20Z",
        "approvers": ["oncall", "sre"],
        "needed": 1,
        "approvedBy": [],
        "hasPage": true,
    });
    for (name, value) in changes.as_object().unwrap() {
        request[name] = value.clone();
    }
    let request: SudoRequest = serde_json::from_value(request).unwrap();
    with_prod_cluster(
        Message::for_role(&request, &TestIssuer::new().app.config.load().cluster, NOW).unwrap(),
    )
}

fn with_prod_cluster(mut message: Message) -> Message {
    (message.data.cluster.id, message.data.cluster.name) = ("prod-1".into(), "prod".into());
    message
}

fn parsed_body(message: &Message, format: NotificationFormat) -> Value {
    serde_json::from_str(&body(message, format)).unwrap()
}

fn slack_text(message: &Message) -> String {
    parsed_body(message, NotificationFormat::Slack)["text"]
        .as_str()
        .unwrap()
        .to_owned()
}

#[tokio::test]
async fn slack_shows_request() {
    assert_snapshot!(slack_text(&role_message(json!({}))), @r"
    *Role requested*
    User: `alice@example.com`
    Cluster: `prod`
    Role: `admin`
    Duration: `30m`
    Reason: `INC-42 ‹!channel› &amp; [Approve] (https[:]//evil[.]test)`
    Request: `k7qf2m5x`
    Approvals needed: `1 from oncall or sre`
    To review, run: `kubectl gatepass approve k7qf2m5x`
    Or open <https://gatepass.test:8443/v1/approve/k7qf2m5x>
    ");
    assert!(!slack_text(&role_message(json!({"hasPage": false}))).contains("https://"));
}

#[tokio::test]
async fn slack_shows_decisions() {
    let granted = json!({
        "state": "granted",
        "reason": "INC-42",
        "approvedBy": ["bob"],
        "until": "2026-09-21T14:43:20Z",
    });
    assert_snapshot!(slack_text(&role_message(granted)), @r"
    *Role granted*
    User: `alice@example.com`
    Cluster: `prod`
    Role: `admin`
    Duration: `30m`
    Reason: `INC-42`
    Request: `k7qf2m5x`
    Approved by: `bob`
    Expires: `2026-09-21T14:43:20Z`
    ");
    let denial_text = slack_text(&role_message(
        json!({"state": "denied", "deniedBy": "@here"}),
    ));
    assert!(
        denial_text.ends_with("Denied by: `[@]here`"),
        "{denial_text}"
    );
}

#[tokio::test]
async fn slack_shows_break_glass_with_peer_address() {
    let mut event = Event::default();
    event.user.username = "break-glass:alice".into();
    event.source_ips = vec!["192.0.2.66".into(), "192.0.2.1".into()];
    let active = TestIssuer::new().app.config.load_full();
    let message = Message::for_break_glass(&event, "X509SHA256=ab12", &active.cluster, NOW);
    assert_snapshot!(slack_text(&with_prod_cluster(message)), @r"
    *Break-glass access used*
    User: `break-glass:alice`
    Cluster: `prod`
    Time: `2026-09-21T14:13:20Z`
    Source address: `192.0.2.1`
    Credential ID: `X509SHA256=ab12`
    ");
}

#[tokio::test]
async fn teams_keeps_values_out_of_markdown() {
    let body = parsed_body(&role_message(json!({})), NotificationFormat::Teams);
    let attachment = &body["attachments"][0];
    assert_eq!(body["type"], "message");
    assert_eq!(
        attachment["contentType"],
        "application/vnd.microsoft.card.adaptive"
    );
    let card = &attachment["content"];
    let (title, fields) = card["body"].as_array().unwrap().split_first().unwrap();
    assert_eq!(title["text"], "Role requested");
    assert!(fields.iter().all(|field| field["type"] == "RichTextBlock"));
    assert_eq!(
        fields[4]["inlines"][1],
        json!({"type": "TextRun", "text": "INC-42 ‹!channel› & [Approve] (https[:]//evil[.]test)"})
    );
    assert_eq!(
        card["actions"][0]["url"],
        "https://gatepass.test:8443/v1/approve/k7qf2m5x"
    );
}

#[tokio::test]
async fn largest_card_fits_teams_limit() {
    let long_text = "@".repeat(50_000);
    let message = role_message(json!({
        "user": long_text, "reason": long_text, "approvers": [long_text], "approvedBy": [long_text],
        "deniedBy": long_text, "state": "denied",
    }));
    assert!(body(&message, NotificationFormat::Teams).len() < 20_000);
}

#[tokio::test]
async fn json_has_unmodified_values() {
    let expected = json!({
        "type": "sudo.requested",
        "timestamp": "2026-09-21T14:13:20Z",
        "data": {
            "cluster": {"id": "prod-1", "name": "prod", "url": "https://gatepass.test:8443"},
            "user": "alice@example.com",
            "request": "k7qf2m5x",
            "role": "admin",
            "reason": REASON,
            "seconds": 1800,
            "approvers": ["oncall", "sre"],
            "approvalsNeeded": 1,
            "approvedBy": [],
            "deniedBy": null,
            "until": null,
            "approveCommand": "kubectl gatepass approve k7qf2m5x",
            "approveUrl": "https://gatepass.test:8443/v1/approve/k7qf2m5x",
        },
    });
    assert_eq!(
        parsed_body(&role_message(json!({})), NotificationFormat::Json),
        expected
    );
}
