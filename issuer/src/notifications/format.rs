//! Builds the webhook's request body in the Slack, Teams or JSON format.

mod inert;

use gatepass_api::sudo::duration;
use inert::Inert;
use serde_json::{Value, json};

use super::message::{Details, Message, MessageKind};
use crate::config::NotificationFormat;

pub(super) fn body(message: &Message, format: NotificationFormat) -> String {
    let body = match format {
        NotificationFormat::Slack => slack_body(&ChatMessage::new(message)),
        NotificationFormat::Teams => teams_body(&ChatMessage::new(message)),
        NotificationFormat::Json => {
            json!({"type": message.kind.name(), "timestamp": message.time, "data": message.data})
        }
    };
    body.to_string()
}

/// The contents of a Slack or Teams message.
struct ChatMessage<'a> {
    title: &'static str,
    fields: Vec<(&'static str, Inert)>,
    approve_url: Option<&'a str>,
}

impl<'a> ChatMessage<'a> {
    fn new(message: &'a Message) -> Self {
        let title = match message.kind {
            MessageKind::Requested => "Role requested",
            MessageKind::Granted => "Role granted",
            MessageKind::Denied => "Role denied",
            MessageKind::BreakGlassUsed => "Break-glass access used",
        };

        let data = &message.data;
        let mut fields = vec![
            ("User", Inert::name(&data.user)),
            ("Cluster", Inert::name(&data.cluster.name)),
        ];
        let mut add_field = |label, value: Option<&str>| {
            let value = value.filter(|value| !value.is_empty());
            fields.extend(value.map(|value| (label, Inert::name(value))));
        };

        let approve_url = match &data.details {
            Details::Role {
                request,
                role,
                reason,
                seconds,
                approvers,
                approvals_needed,
                approved_by,
                denied_by,
                until,
                approve_command,
                approve_url,
            } => {
                let approvals_text = format!("{approvals_needed} from {}", approvers.join(" or "));
                add_field("Role", Some(role));
                add_field("Duration", Some(&duration(*seconds)));
                add_field("Request", Some(request));
                add_field(
                    "Approvals needed",
                    approve_command.as_ref().map(|_| &*approvals_text),
                );
                add_field("Approved by", Some(&approved_by.join(", ")));
                add_field("Denied by", denied_by.as_deref());
                add_field("Expires", until.as_deref());
                add_field("To review, run", approve_command.as_deref());
                // Place the reason after the role and duration, so that a truncated preview on a
                // phone still shows the user and role.
                fields.insert(4, ("Reason", Inert::text(reason)));
                approve_url.as_deref()
            }
            Details::BreakGlass {
                credential_id,
                source_ip,
            } => {
                add_field("Time", Some(&message.time));
                add_field("Source address", source_ip.as_deref());
                add_field("Credential ID", Some(credential_id));
                None
            }
        };

        Self {
            title,
            fields,
            approve_url,
        }
    }
}

/// Builds a Slack message. It uses only `text`, because Slack-compatible services such as
/// Mattermost ignore blocks. Those services also always parse Markdown, so each value is in a code
/// span. See <https://docs.slack.dev/messaging/formatting-message-text>.
fn slack_body(message: &ChatMessage<'_>) -> Value {
    let mut lines = vec![format!("*{}*", message.title)];
    for (label, value) in &message.fields {
        // Slack requires `&`, `<` and `>` to be escaped. Of these, an inert string can contain only
        // `&`.
        lines.push(format!(
            "{label}: `{}`",
            value.as_str().replace('&', "&amp;")
        ));
    }
    lines.extend(message.approve_url.map(|url| format!("Or open <{url}>")));
    json!({"text": lines.join("\n"), "unfurl_links": false, "unfurl_media": false})
}

/// Builds a Teams card. Each value is a `TextRun`, because Teams would parse a `TextBlock` or
/// `FactSet` as Markdown. See
/// <https://learn.microsoft.com/adaptive-cards/authoring-cards/text-features>.
fn teams_body(message: &ChatMessage<'_>) -> Value {
    let title =
        json!({"type": "TextBlock", "text": message.title, "size": "Medium", "weight": "Bolder"});
    let fields = message.fields.iter().map(|(label, value)| {
        json!({"type": "RichTextBlock", "spacing": "Small", "inlines": [
            {"type": "TextRun", "text": format!("{label}: "), "weight": "Bolder"},
            {"type": "TextRun", "text": value.as_str()},
        ]})
    });

    let body: Vec<_> = [title].into_iter().chain(fields).collect();
    let review_action =
        |url| json!({"type": "Action.OpenUrl", "title": "Review the request", "url": url});
    let actions: Vec<_> = message.approve_url.into_iter().map(review_action).collect();

    json!({"type": "message", "attachments": [{
        "contentType": "application/vnd.microsoft.card.adaptive",
        "contentUrl": null,
        "content": {
            "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
            "type": "AdaptiveCard",
            "version": "1.2",
            "body": body,
            "actions": actions,
        },
    }]})
}

#[cfg(test)]
mod tests;
