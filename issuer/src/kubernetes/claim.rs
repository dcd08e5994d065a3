//! Lets replicas agree on which of them reports a break-glass certificate.
//!
//! A replica claims the notification by creating an Event whose name is the same on all replicas,
//! so only one of them succeeds. By default, the API server deletes the Event after an hour, by
//! which time the certificate has expired.

use gatepass_break_glass::certificate::GROUP;
use gatepass_enforcement::kubernetes::clients::Clients;
use gatepass_enforcement::kubernetes::failure::error_message;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use kube::api::{Api, PostParams};
use kube::core::response::reason::ALREADY_EXISTS;

#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum Claim {
    Won,
    /// Another replica has already claimed the notification.
    Lost,
}

pub struct Claims(Client);

impl Claims {
    pub(crate) fn new(clients: &Clients) -> Self {
        Self(clients.quick.client.clone())
    }

    /// Claims the notification with this ID. The Event names no user, because many users can read
    /// Events.
    pub(crate) async fn claim_break_glass_notification(&self, id: &str) -> Result<Claim, String> {
        let client = self.0.clone();
        let event = Event {
            metadata: ObjectMeta {
                name: Some(format!("gatepass-break-glass.{id}")),
                ..ObjectMeta::default()
            },
            involved_object: ObjectReference {
                kind: Some("Group".into()),
                name: Some(GROUP.into()),
                // The API server requires the Event's own namespace here.
                namespace: Some(client.default_namespace().into()),
                ..ObjectReference::default()
            },
            type_: Some("Warning".into()),
            reason: Some("BreakGlassUsed".into()),
            message: Some("A break-glass certificate was used. See the issuer's log.".into()),
            source: Some(EventSource {
                component: Some("gatepass-issuer".into()),
                host: None,
            }),
            ..Event::default()
        };

        let events: Api<Event> = Api::default_namespaced(client);
        match events.create(&PostParams::default(), &event).await {
            Ok(_) => Ok(Claim::Won),
            Err(kube::Error::Api(status)) if status.reason == ALREADY_EXISTS => Ok(Claim::Lost),
            Err(error) => Err(error_message(&error)),
        }
    }
}
