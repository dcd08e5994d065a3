//! Prometheus metrics in the OpenMetrics text format.
//!
//! Label values are always constants, never request data. Each value creates a time series, so an attacker could otherwise cause
//! unbounded cardinality.

use gatepass_api::Code;
use gatepass_core::policy::authorize::Decision;
use gatepass_core::policy::detection::Finding;
use gatepass_core::policy::mapping::NameKind;
use gatepass_core::policy::revocation::RevocationCache;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

/// Media type of the text that [`Metrics::render`] returns.
pub const MEDIA_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Counters with one label.
#[derive(Debug)]
struct Counters {
    label: &'static str,
    family: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Counters {
    /// Initializes every series to 0. Prometheus would miss the first increase of a series that only appeared with its first event.
    fn new(label: &'static str, values: impl IntoIterator<Item = &'static str>) -> Self {
        let family = Family::default();
        for value in values {
            drop(family.get_or_create(&[(label, value)]));
        }
        Self { label, family }
    }

    fn count(&self, value: &'static str) {
        self.family.get_or_create(&[(self.label, value)]).inc();
    }
}

/// The result of an attempt to deliver a notification.
#[derive(Clone, Copy, Debug)]
pub enum NotificationOutcome {
    Delivered,
    /// The attempt failed with a temporary error, and will be retried.
    Retried,
    /// The notification was dropped.
    Failed,
}

/// All metrics except the revocation gauges, which are computed when rendering.
#[derive(Debug)]
pub struct Metrics {
    certificates: Counters,
    missing_claims: Counters,
    decisions: Counters,
    findings: Counters,
    requests: Counters,
    notifications: Counters,
    recordings: Counter,
    recording_failures: Counters,
    open: Gauge,
    seconds: Histogram,
    events: Counter,
    unreadable: Counter,
    lost_records: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            certificates: Counters::new("outcome", Code::ALL.iter().map(Code::as_str).chain(["issued"])),
            missing_claims: Counters::new("claim", NameKind::ALL.map(NameKind::key)),
            decisions: Counters::new("decision", ["deny", "no_opinion", "error"]),
            findings: Counters::new("finding", Finding::ALL.map(Finding::name)),
            requests: Counters::new("outcome", ["answered", "refused", "failed"]),
            recordings: Counter::default(),
            recording_failures: Counters::new("outcome", ["refused", "closed", "continued"]),
            notifications: Counters::new("outcome", ["delivered", "retried", "failed"]),
            open: Gauge::default(),
            seconds: Histogram::new([0.005, 0.01, 0.025, 0.1, 0.5, 2.0, 10.0]),
            events: Counter::default(),
            unreadable: Counter::default(),
            lost_records: Counter::default(),
        }
    }
}

impl Metrics {
    /// `lost_records` is the audit log's own counter.
    pub fn new(lost_records: Counter) -> Self {
        Self {
            lost_records,
            ..Self::default()
        }
    }

    /// Counts an issued certificate.
    pub fn certificate_issued(&self) {
        self.certificates.count("issued");
    }

    /// Counts a rejected certificate request.
    pub fn certificate_refused(&self, code: &Code) {
        let known = Code::ALL.iter().find(|known| *known == code);
        self.certificates.count(known.map_or("other", Code::as_str));
    }

    /// Counts an ID token that lacks a mapped claim.
    pub fn missing_claim(&self, kind: NameKind) {
        self.missing_claims.count(kind.key());
    }

    /// Counts an authorization webhook decision. `None` is an error, in which case the API server's `failurePolicy` applies.
    pub fn webhook_decision(&self, decision: Option<&Decision>) {
        self.decisions.count(match decision {
            Some(Decision::Deny(_)) => "deny",
            Some(Decision::NoOpinion) => "no_opinion",
            None => "error",
        });
    }

    /// Adjusts the gateway's in-flight gauge.
    pub fn add_in_flight(&self, delta: i64) {
        self.open.inc_by(delta);
    }

    /// Counts an API server response to a gateway request. `seconds` is its latency, or `None` for long-running requests such as
    /// watches.
    pub fn gateway_response(&self, seconds: Option<f64>) {
        self.requests.count("answered");
        if let Some(seconds) = seconds {
            self.seconds.observe(seconds);
        }
    }

    /// Counts a request that the gateway rejected or failed to serve.
    pub fn gateway_rejection(&self, is_failure: bool) {
        self.requests.count(if is_failure { "failed" } else { "refused" });
    }

    /// Counts `all` received audit events, of which `unreadable` could not be parsed.
    pub fn audit_events(&self, all: usize, unreadable: usize) {
        self.events.inc_by(all as u64);
        self.unreadable.inc_by(unreadable as u64);
    }

    /// Counts a reported finding.
    pub fn finding_reported(&self, finding: Finding) {
        self.findings.count(finding.name());
    }

    pub fn recording_started(&self) {
        self.recordings.inc();
    }

    /// `outcome` is what happened to the shell: `refused`, `closed` or `continued`.
    pub fn recording_failed(&self, outcome: &'static str) {
        self.recording_failures.count(outcome);
    }

    /// Counts a notification, or a retry of one.
    pub fn notification(&self, outcome: NotificationOutcome) {
        self.notifications.count(match outcome {
            NotificationOutcome::Delivered => "delivered",
            NotificationOutcome::Retried => "retried",
            NotificationOutcome::Failed => "failed",
        });
    }

    /// Renders all metrics as text. `now` is in Unix seconds.
    pub fn render(&self, revocations: &RevocationCache, now: i64) -> String {
        let mut all = Registry::with_prefix("gatepass");
        let help = "Certificate requests by outcome: `issued`, or the error code";
        all.register("certificates", help, self.certificates.family.clone());
        let help = "ID tokens that lack a mapped claim; some identity providers omit the groups claim when it is empty";
        all.register("missing_claims", help, self.missing_claims.family.clone());
        let help = "Authorization webhook requests by decision";
        all.register("authorize", help, self.decisions.family.clone());
        let help = "Suspicious certificate uses by finding, counted once a day per certificate and user";
        all.register("findings", help, self.findings.family.clone());
        let help =
            "Gateway requests by outcome: answered by the API server, refused by the issuer, or failed";
        all.register("gateway_requests", help, self.requests.family.clone());
        let help = "In-flight gateway requests, including watches and shells";
        all.register("gateway_open_requests", help, self.open.clone());
        let help = "API server response latency in seconds, excluding long-running requests";
        all.register("gateway_seconds", help, self.seconds.clone());
        let help = "Audit events received from API servers";
        all.register("audit_events", help, self.events.clone());
        let help = "Received audit events that could not be parsed";
        all.register("audit_events_unreadable", help, self.unreadable.clone());
        let help = "The issuer's own audit records that were dropped or could not be written";
        all.register("audit_records_lost", help, self.lost_records.clone());
        let help =
            "Webhook notifications by outcome: delivered, retried (once per attempt), or failed and lost";
        all.register("notifications", help, self.notifications.family.clone());
        all.register(
            "recordings",
            "Session recordings that were started",
            self.recordings.clone(),
        );
        let help = "Failures to record a shell, by outcome: the shell was refused, closed, or continued. Counts storage failures, the \
                    limit on shells per replica, and recording.maxSize";
        all.register("recording_failures", help, self.recording_failures.family.clone());
        let count = ConstGauge::new(revocations.count() as i64);
        all.register("revocations", "Revocations in this replica's cache", count);
        let problems = ConstGauge::new(revocations.invalid_count() as i64);
        let help = "Invalid revocations, which are not enforced";
        all.register("revocation_problems", help, problems);
        let age = ConstGauge::new(revocations.age(now).map_or(f64::INFINITY, |age| age as f64));
        let help =
            "Seconds since the revocation cache was last known to be current; infinite before the first sync";
        all.register("revocation_view_age_seconds", help, age);
        let version = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        all.register("build", "The version of the running issuer", version);
        let mut text = String::new();
        encode(&mut text, &all).expect("writing to a String cannot fail");
        // Prometheus 2 compares `le` labels as strings, and existing series have these bounds without a decimal point.
        text.replace(r#"le="2.0""#, r#"le="2""#)
            .replace(r#"le="10.0""#, r#"le="10""#)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gatepass_core::policy::authorize::DenyReason;
    use gatepass_core::policy::revocation::Mode;

    const NOW: i64 = 1_790_000_000;

    #[test]
    fn exposes_series_before_first_event() {
        let text = Metrics::default().render(&RevocationCache::new(Mode::Strict), NOW);
        for line in [
            r#"gatepass_build_info{version="0.1.0"} 1"#,
            r#"gatepass_certificates_total{outcome="issued"} 0"#,
            r#"gatepass_missing_claims_total{claim="groups"} 0"#,
            r#"gatepass_authorize_total{decision="deny"} 0"#,
            r#"gatepass_authorize_total{decision="no_opinion"} 0"#,
            r#"gatepass_authorize_total{decision="error"} 0"#,
            r#"gatepass_findings_total{finding="foreign-certificate"} 0"#,
            "gatepass_audit_events_total 0",
            "gatepass_audit_events_unreadable_total 0",
            "gatepass_revocations 0",
            "gatepass_revocation_view_age_seconds inf",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} in\n{text}");
        }
        assert!(text.ends_with("# EOF\n"));
    }

    #[test]
    fn shipped_monitoring_uses_existing_metrics() {
        let text = Metrics::default().render(&RevocationCache::new(Mode::Strict), NOW);
        let metric = regex_lite::Regex::new(r"gatepass_\w+(\{[^}]*)?").unwrap();
        for shipped in [
            include_str!("../../../deploy/chart/alerts.yaml"),
            include_str!("../../../deploy/chart/templates/monitoring.yaml"),
        ] {
            let kind: Vec<_> = metric.find_iter(shipped).collect();
            assert!(kind.len() > 3);
            for one in kind {
                assert!(text.lines().any(|line| line.starts_with(one.as_str())), "{one:?}");
            }
        }
    }

    #[test]
    fn counts_events() {
        let metrics = Metrics::default();
        metrics.certificate_issued();
        metrics.certificate_refused(&Code::Revoked);
        metrics.certificate_refused(&Code::Other("alice".into()));
        metrics.webhook_decision(Some(&Decision::Deny(DenyReason::Forged)));
        metrics.finding_reported(Finding::UnexpectedGroup);
        metrics.audit_events(400, 1);
        metrics.gateway_response(Some(3.0));
        let revocations = RevocationCache::new(Mode::BestEffort);
        revocations.mark_synced(NOW - 7);
        revocations.set_invalid_count(3);
        let text = metrics.render(&revocations, NOW);
        for line in [
            r#"gatepass_certificates_total{outcome="issued"} 1"#,
            r#"gatepass_certificates_total{outcome="revoked"} 1"#,
            r#"gatepass_certificates_total{outcome="other"} 1"#,
            r#"gatepass_authorize_total{decision="deny"} 1"#,
            r#"gatepass_findings_total{finding="unexpected-group"} 1"#,
            r#"gatepass_gateway_seconds_bucket{le="2"} 0"#,
            r#"gatepass_gateway_seconds_bucket{le="10"} 1"#,
            r#"gatepass_gateway_seconds_bucket{le="+Inf"} 1"#,
            "gatepass_audit_events_total 400",
            "gatepass_audit_events_unreadable_total 1",
            "gatepass_revocation_problems 3",
            "gatepass_revocation_view_age_seconds 7.0",
        ] {
            assert!(text.lines().any(|l| l == line), "{line} in\n{text}");
        }
    }
}
