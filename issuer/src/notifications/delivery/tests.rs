use std::future::ready;

use gatepass_core::policy::detection::Event;

use super::*;
use crate::notifications::QUEUE_SIZE;
use crate::routes::tests::{NOW, TestIssuer};

fn status_failure(code: u16, retry_after: Option<u64>) -> SendFailure {
    SendFailure::Status {
        status: code.try_into().unwrap(),
        retry_after: retry_after.map(Duration::from_secs),
    }
}

/// Delivers a new message to a receiver that returns `failures` in order and then succeeds. Returns
/// the time of each attempt in seconds, and the result.
async fn deliver(
    schedule: &mut Schedule,
    failures: &[SendFailure],
) -> (Vec<u64>, Result<(), DeliveryError>) {
    let (start, mut attempt_times, mut failures) =
        (Instant::now(), Vec::new(), failures.iter().cloned());
    let attempt = || {
        attempt_times.push(start.elapsed().as_secs());
        ready(failures.next().map_or(Ok(()), Err))
    };
    let result = schedule.deliver(start, &Metrics::default(), attempt).await;
    (attempt_times, result)
}

#[tokio::test(start_paused = true)]
async fn sends_one_message_a_second() {
    let mut schedule = Schedule::new();
    assert_eq!(deliver(&mut schedule, &[]).await, (vec![0], Ok(())));
    assert_eq!(deliver(&mut schedule, &[]).await, (vec![1], Ok(())));
}

#[tokio::test(start_paused = true)]
async fn backs_off_and_gives_up() {
    let failure = SendFailure::NoResponse("connection refused".into());
    let (attempt_times, result) = deliver(&mut Schedule::new(), &vec![failure.clone(); 99]).await;
    assert_eq!(
        attempt_times,
        [0, 1, 3, 7, 15, 31, 63, 123, 183, 243, 303, 363]
    );
    assert_eq!(result, Err(DeliveryError::TooManyAttempts(failure)));
}

#[tokio::test(start_paused = true)]
async fn obeys_retry_after() {
    let failures = [
        status_failure(429, Some(30)),
        status_failure(503, Some(0)),
        status_failure(408, None),
    ];
    assert_eq!(
        deliver(&mut Schedule::new(), &failures).await,
        (vec![0, 30, 32, 36], Ok(()))
    );
}

#[tokio::test(start_paused = true)]
async fn bounds_retry_after_and_applies_it_to_later_messages() {
    let mut schedule = Schedule::new();
    let endless_rate_limit = [status_failure(429, Some(u64::MAX))];
    assert_eq!(
        deliver(&mut schedule, &endless_rate_limit).await,
        (vec![0], Err(DeliveryError::Expired))
    );
    tokio::time::advance(Duration::from_mins(5)).await;
    assert_eq!(deliver(&mut schedule, &[]).await, (vec![600], Ok(())));
}

#[tokio::test(start_paused = true)]
async fn does_not_retry_rejections_or_redirects() {
    for code in [302, 400, 403, 404, 410] {
        let expected = (
            vec![0],
            Err(DeliveryError::Rejected(status_failure(code, None))),
        );
        assert_eq!(
            deliver(&mut Schedule::new(), &[status_failure(code, None)]).await,
            expected
        );
    }
}

fn issuer() -> TestIssuer {
    TestIssuer::configured(|yaml| yaml + "\nnotifications: {format: slack, urlFile: missing}\n")
}

fn break_glass_message(issuer: &TestIssuer, credential_id: &str) -> Message {
    Message::for_break_glass(
        &Event::default(),
        credential_id,
        &issuer.app.config.load().cluster,
        NOW,
    )
}

#[tokio::test]
async fn role_requests_cannot_displace_break_glass() {
    let mut issuer = issuer();
    let (app, mut role_message) = (&issuer.app, break_glass_message(&issuer, "a"));
    role_message.kind = MessageKind::Requested;
    for _ in 0..=QUEUE_SIZE {
        app.notifier
            .enqueue(&app.notifier.sudo_queue, |_| Some(role_message.clone()));
    }
    app.notifier.break_glass_used(&Event::default(), "a", NOW);
    let metrics = app.metrics.render(&app.revocations, NOW);
    assert!(metrics.contains("gatepass_notifications_total{outcome=\"failed\"} 1\n"));
    let queued = issuer.outbox.drain();
    assert_eq!(
        (queued[0], queued.len()),
        ("break_glass.used", QUEUE_SIZE + 1)
    );
}

#[tokio::test]
async fn skips_break_glass_message_only_if_already_claimed() {
    let issuer = issuer();
    for (credential_id, expected) in [("a", false), ("a", true), ("b", false)] {
        let message = break_glass_message(&issuer, credential_id);
        assert_eq!(
            is_claimed_by_other_replica(&issuer.app.claims, &message).await,
            expected
        );
    }
    issuer.api_server.state().broken = true;
    assert!(
        !is_claimed_by_other_replica(&issuer.app.claims, &break_glass_message(&issuer, "a")).await
    );
}

#[tokio::test]
async fn message_id_depends_on_hmac_key() {
    let (first, second) = (issuer(), issuer());
    let cluster_id = |issuer: &TestIssuer| issuer.app.config.load().cluster.id.clone();
    let (old_id, new_id) = (cluster_id(&second), cluster_id(&first));
    second.reload(|yaml| yaml.replace(&old_id, &new_id));
    assert_eq!(cluster_id(&first), cluster_id(&second));
    assert_ne!(
        break_glass_message(&first, "a").id,
        break_glass_message(&second, "a").id
    );
}
