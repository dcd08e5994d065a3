//! Prometheus metrics in the OpenMetrics text format.
//!
//! Label values are always constants, never request data. Each value creates a time series, so an
//! attacker could otherwise cause unbounded cardinality.

mod state;

use gatepass_api::Code;
use gatepass_core::flows::credential::AccessDenied;
use gatepass_core::policy::authorize::Decision;
use gatepass_core::policy::detection::Finding;
use gatepass_core::policy::key_rotation::Step;
use gatepass_core::policy::mapping::NameKind;
use gatepass_core::policy::revocation::RevocationCache;
use gatepass_core::timestamp::Timestamp;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use state::StateGauges;
use tokio::time::Instant;

pub const MEDIA_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

#[derive(Debug)]
struct Counters {
    label: &'static str,
    family: Family<[(&'static str, &'static str); 1], Counter>,
}

impl Counters {
    /// Initializes every series to 0. Prometheus would miss the first increase of a series that
    /// only appeared with its first event.
    fn new(label: &'static str, values: impl IntoIterator<Item = &'static str>) -> Self {
        let family = Family::default();
        for value in values {
            drop(family.get_or_create(&[(label, value)]));
        }
        Self { label, family }
    }

    fn increment(&self, value: &'static str) {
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

/// A limit at which the gateway refuses requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GatewayLimit {
    /// `gateway.maxConnections`.
    Connections,
    /// The open requests or the connections of one user.
    User,
}

impl GatewayLimit {
    const ALL: [Self; 2] = [Self::Connections, Self::User];

    pub fn label(self) -> &'static str {
        match self {
            Self::Connections => "max-connections",
            Self::User => "per-user",
        }
    }
}

/// All metrics except the revocation gauges and the build version, which are computed when
/// rendering.
#[derive(Debug)]
pub struct Metrics {
    certificates: Counters,
    missing_claims: Counters,
    decisions: Counters,
    webhook_probes: Counters,
    findings: Counters,
    requests: Counters,
    closed_requests: Counters,
    limited_requests: Counters,
    notifications: Counters,
    recordings: Counter,
    recording_failures: Counters,
    in_flight: Gauge,
    latency: Histogram,
    audit_events: Counter,
    unreadable_events: Counter,
    lost_records: Counter,
    started_at: Instant,
    pub state: StateGauges,
}

impl Default for Metrics {
    fn default() -> Self {
        let metrics = Self {
            certificates: Counters::new(
                "outcome",
                Code::ALL.iter().map(Code::as_str).chain(["issued"]),
            ),
            missing_claims: Counters::new("claim", NameKind::ALL.map(NameKind::key)),
            decisions: Counters::new("decision", ["deny", "no_opinion", "error"]),
            webhook_probes: Counters::new("outcome", ["passed", "failed", "not_tested"]),
            findings: Counters::new("finding", Finding::ALL.map(Finding::name)),
            requests: Counters::new("outcome", ["answered", "refused", "failed"]),
            closed_requests: Counters::new(
                "reason",
                AccessDenied::LABELS
                    .into_iter()
                    .chain(["stalled", "shutdown"]),
            ),
            limited_requests: Counters::new("limit", GatewayLimit::ALL.map(GatewayLimit::label)),
            recordings: Counter::default(),
            recording_failures: Counters::new("outcome", ["refused", "closed", "continued"]),
            notifications: Counters::new("outcome", ["delivered", "retried", "failed"]),
            in_flight: Gauge::default(),
            latency: Histogram::new([0.005, 0.01, 0.025, 0.1, 0.5, 2.0, 10.0]),
            audit_events: Counter::default(),
            unreadable_events: Counter::default(),
            lost_records: Counter::default(),
            started_at: Instant::now(),
            state: StateGauges::default(),
        };
        metrics.state.set_rotation_step(&Step::Idle);
        metrics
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

    pub fn certificate_issued(&self) {
        self.certificates.increment("issued");
    }

    /// Counts a rejected certificate request.
    pub fn certificate_refused(&self, code: &Code) {
        let known = Code::ALL.iter().find(|known| *known == code);
        self.certificates
            .increment(known.map_or("other", Code::as_str));
    }

    /// Counts an ID token that lacks a mapped claim.
    pub fn missing_claim(&self, kind: NameKind) {
        self.missing_claims.increment(kind.key());
    }

    /// Counts an authorization webhook decision. `None` is an error, in which case the API server's
    /// `failurePolicy` applies.
    pub fn webhook_decision(&self, decision: Option<&Decision>) {
        self.decisions.increment(match decision {
            Some(Decision::Deny(_)) => "deny",
            Some(Decision::NoOpinion) => "no_opinion",
            None => "error",
        });
    }

    /// `outcome` is `passed`, `failed` or `not_tested`.
    pub fn webhook_probed(&self, outcome: &'static str) {
        self.webhook_probes.increment(outcome);
    }

    /// Adjusts the gateway's in-flight gauge.
    pub fn add_in_flight(&self, delta: i64) {
        self.in_flight.inc_by(delta);
    }

    /// Counts an API server response to a gateway request. `seconds` is its latency, or `None` for
    /// long-running requests such as watches.
    pub fn gateway_response(&self, seconds: Option<f64>) {
        self.requests.increment("answered");
        if let Some(seconds) = seconds {
            self.latency.observe(seconds);
        }
    }

    pub fn gateway_limit_reached(&self, limit: GatewayLimit) {
        self.limited_requests.increment(limit.label());
    }

    /// Counts a request that the gateway rejected or failed to serve.
    pub fn gateway_rejection(&self, is_failure: bool) {
        self.requests
            .increment(if is_failure { "failed" } else { "refused" });
    }

    /// Counts an open request that the gateway closed.
    pub fn gateway_closed(&self, reason: &'static str) {
        self.closed_requests.increment(reason);
    }

    /// Counts `total` received audit events, of which `unreadable` could not be parsed.
    pub fn audit_events(&self, total: usize, unreadable: usize) {
        self.audit_events.inc_by(total as u64);
        self.unreadable_events.inc_by(unreadable as u64);
    }

    pub fn finding_reported(&self, finding: Finding) {
        self.findings.increment(finding.name());
    }

    pub fn recording_started(&self) {
        self.recordings.inc();
    }

    /// `outcome` is what happened to the shell: `refused`, `closed` or `continued`.
    pub fn recording_failed(&self, outcome: &'static str) {
        self.recording_failures.increment(outcome);
    }

    /// Counts a notification that was delivered or dropped, or an attempt that will be retried.
    pub fn notification(&self, outcome: NotificationOutcome) {
        self.notifications.increment(match outcome {
            NotificationOutcome::Delivered => "delivered",
            NotificationOutcome::Retried => "retried",
            NotificationOutcome::Failed => "failed",
        });
    }

    pub fn render(&self, revocations: &RevocationCache, now: Timestamp) -> String {
        let mut registry = Registry::with_prefix("gatepass");

        let help = "Certificate requests by outcome: `issued`, or the error code";
        registry.register("certificates", help, self.certificates.family.clone());

        let help = "ID tokens that lack a mapped claim; some identity providers omit the groups \
                    claim when it is empty";
        registry.register("missing_claims", help, self.missing_claims.family.clone());

        let help = "Authorization webhook requests by decision";
        registry.register("authorize", help, self.decisions.family.clone());

        let help = "Direct mode: tests of whether the API server calls the authorization webhook, \
                    by outcome";
        registry.register("webhook_probes", help, self.webhook_probes.family.clone());

        let help =
            "Suspicious certificate uses by finding, counted once a day per certificate and user";
        registry.register("findings", help, self.findings.family.clone());

        let help = "Gateway requests by outcome: answered by the API server, refused by the \
                    issuer, or failed";
        registry.register("gateway_requests", help, self.requests.family.clone());

        let help = "Open requests, such as watches and shells, that the gateway closed, by reason";
        registry.register(
            "gateway_closed_requests",
            help,
            self.closed_requests.family.clone(),
        );

        let help = "Gateway requests that were refused with status 429, by the limit that was \
                    reached: gateway.maxConnections, or a user's open requests or connections";
        registry.register(
            "gateway_limited_requests",
            help,
            self.limited_requests.family.clone(),
        );

        let help = "In-flight gateway requests, including watches and shells";
        registry.register("gateway_open_requests", help, self.in_flight.clone());

        let help = "API server response latency in seconds, excluding long-running requests";
        registry.register("gateway_seconds", help, self.latency.clone());

        let help = "Audit events received from API servers";
        registry.register("audit_events", help, self.audit_events.clone());

        let help = "Received audit events that could not be parsed";
        registry.register(
            "audit_events_unreadable",
            help,
            self.unreadable_events.clone(),
        );

        let help = "The issuer's own audit records that were dropped or could not be written";
        registry.register("audit_records_lost", help, self.lost_records.clone());

        let help = "Webhook notifications by outcome: delivered, retried (once per attempt), or \
                    failed and lost";
        registry.register("notifications", help, self.notifications.family.clone());

        registry.register(
            "recordings",
            "Session recordings that were started",
            self.recordings.clone(),
        );

        let help = "Failures to record a shell, by outcome: the shell was refused, closed, or \
                    continued. Counts storage failures, the limit on shells per replica, and \
                    recording.maxSize";
        registry.register(
            "recording_failures",
            help,
            self.recording_failures.family.clone(),
        );

        self.state.register(&mut registry);

        let uptime = ConstGauge::new(self.started_at.elapsed().as_secs().cast_signed());
        registry.register(
            "uptime_seconds",
            "Seconds since this replica started",
            uptime,
        );

        let count = ConstGauge::new(revocations.count() as i64);
        registry.register("revocations", "Revocations in this replica's cache", count);

        let problems = ConstGauge::new(revocations.invalid_count() as i64);
        let help = "Invalid revocations, which are not enforced";
        registry.register("revocation_problems", help, problems);

        let age = ConstGauge::new(
            revocations
                .age(now)
                .map_or(f64::INFINITY, |age| age.as_secs_f64()),
        );
        let help = "Seconds since the revocation cache was last known to be current; infinite \
                    before the first sync";
        registry.register("revocation_view_age_seconds", help, age);

        // Parsers of Prometheus's classic format reject the whole page if it has the type `info`.
        let build = Family::<_, Gauge>::default();
        build
            .get_or_create(&[("version", env!("CARGO_PKG_VERSION"))])
            .set(1);
        registry.register("build_info", "The version of the running issuer", build);

        let mut text = String::new();
        encode(&mut text, &registry).expect("writing to a String cannot fail");
        // Prometheus 2 compares `le` labels as strings, so `le="2.0"` would start a new series next
        // to the existing `le="2"`.
        text.replace(r#"le="2.0""#, r#"le="2""#)
            .replace(r#"le="10.0""#, r#"le="10""#)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use gatepass_core::policy::authorize::DenyReason;
    use gatepass_core::policy::revocation::Mode;

    use super::*;

    const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

    #[test]
    fn exposes_series_before_first_event() {
        let text = Metrics::default().render(&RevocationCache::new(Mode::Strict).0, NOW);
        for line in [
            concat!(
                r#"gatepass_build_info{version=""#,
                env!("CARGO_PKG_VERSION"),
                r#""} 1"#
            ),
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
    fn uses_only_types_of_the_classic_format() {
        let text = Metrics::default().render(&RevocationCache::new(Mode::Strict).0, NOW);

        let declarations = text.lines().filter(|line| line.starts_with("# TYPE"));
        let types: BTreeSet<_> = declarations
            .filter_map(|line| line.rsplit(' ').next())
            .collect();
        assert_eq!(types, ["counter", "gauge", "histogram"].into());
    }

    #[test]
    fn chart_references_only_existing_metrics() {
        let text = Metrics::default().render(&RevocationCache::new(Mode::Strict).0, NOW);
        let metric_pattern = regex_lite::Regex::new(r#"gatepass_\w+(\{\w+="[^}]*)?"#).unwrap();
        for manifest in [
            include_str!("../../../deploy/chart/alerts.yaml"),
            include_str!("../../../deploy/chart/templates/monitoring.yaml"),
        ] {
            let selectors: Vec<_> = metric_pattern.find_iter(manifest).collect();
            assert!(selectors.len() > 3);
            for selector in selectors {
                assert!(
                    text.lines().any(|line| line.starts_with(selector.as_str())),
                    "{selector:?}"
                );
            }
        }
    }

    #[test]
    fn every_server_error_counts_as_an_outage() {
        let faults = Code::ALL.iter().filter(|code| code.status() >= 500);
        let faults: Vec<_> = faults.map(Code::as_str).collect();

        let selector = format!(r#"outcome=~"{}""#, faults.join("|"));
        assert!(
            include_str!("../../../deploy/chart/alerts.yaml").contains(&selector),
            "{selector}"
        );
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
        let (revocations, writer) = RevocationCache::new(Mode::BestEffort);
        writer.mark_synced(NOW.add_seconds(-7));
        writer.set_invalid_count(3);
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
