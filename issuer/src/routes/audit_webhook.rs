use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use gatepass_api::Code;
use gatepass_core::policy::detection::{DetectionContext, Event, EventListParser, analyze};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::body;
use super::problem::Problem;
use crate::app::App;

/// The timeout for reading a request body. It matches how long the API server waits for a response.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of bodies read concurrently. Each uses as much memory as its largest event.
const MAX_CONCURRENT_BODIES: usize = 4;
/// How long a request waits if `MAX_CONCURRENT_BODIES` other bodies are already being read.
const SLOT_TIMEOUT: Duration = Duration::from_secs(10);

/// Bounds how many bodies are read at once.
#[derive(Clone)]
pub(super) struct BatchSlots(Arc<Semaphore>);

impl Default for BatchSlots {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_CONCURRENT_BODIES)))
    }
}

/// `POST /v1/audit`: the API server's audit webhook (audit.k8s.io/v1 EventList). Analyzes each
/// event as it arrives.
pub(super) async fn receive(
    State(app): State<Arc<App>>,
    Extension(BatchSlots(slots)): Extension<BatchSlots>,
    request: Request,
) -> Result<StatusCode, Problem> {
    let Ok(Ok(_slot)) = timeout(SLOT_TIMEOUT, slots.acquire()).await else {
        return Err(Problem::new(
            Code::RateLimited,
            "the issuer is already processing too many batches of audit events; try again",
        ));
    };

    let (parts, body) = request.into_parts();
    let limits = body::BodyLimits {
        media_type: "application/json",
        // The body has no size limit, because `EventListParser` limits the size of each event.
        max_len: usize::MAX,
        timeout: BODY_TIMEOUT,
    };

    let mut event_list = EventListParser::default();
    let mut count = 0;
    let mut unreadable = 0;
    let mut on_event = |event: Option<Event<'_>>| {
        count += 1;
        match event {
            Some(event) => analyze_event(&app, &event),
            None => unreadable += 1,
        }
    };
    let read_result = body::read_chunks(&parts.headers, body, limits, &mut |chunk: &[u8]| {
        event_list.feed(chunk, &mut on_event);
    })
    .await;

    app.metrics.audit_events(count, unreadable);
    if unreadable > 0 {
        tracing::error!(
            unreadable,
            of = count,
            "failed to parse some of the API server's audit events, so they were not checked for \
             suspicious certificates"
        );
    }

    read_result?;
    match event_list.finish() {
        Ok(_) => Ok(StatusCode::OK),
        Err(error) => Err(Problem::new(Code::MalformedRequest, error)),
    }
}

fn analyze_event(app: &App, event: &Event<'_>) {
    let now = (app.clock)();
    let active = app.config.load();
    let context = DetectionContext {
        rules: &active.rules,
        cluster_id: &active.cluster.id,
        hmac_keys: &active.cluster.hmac_keys,
        revocations: &app.revocations,
    };
    if let Some(analysis) = analyze(event, &context, now) {
        app.report_findings(event, &analysis, now);
    }
}
