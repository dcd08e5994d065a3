# For `promtool test rules`. Each expectation lists all alerts that fire at that time.
rule_files: [../../../../deploy/chart/alerts.yaml]
evaluation_interval: 1m
tests:
- name: revoked users and ended sessions raise no alert
  interval: 1m
  input_series:
  - &running {series: gatepass_build_info, values: 1x140}
  - {series: 'gatepass_certificates_total{outcome="issued"}', values: 5x30}
  - {series: 'gatepass_certificates_total{outcome="revoked"}', values: 0+9x30}
  - {series: 'gatepass_certificates_total{outcome="session_ended"}', values: 0+9x30}
  promql_expr_test:
  - expr: &firing count by (alertname, severity) (ALERTS{alertstate="firing"})
    eval_time: 20m
    exp_samples: []

- name: other refusals are a warning until a certificate is issued
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_certificates_total{outcome="issued"}', values: 5x20 6x9}
  - {series: 'gatepass_certificates_total{outcome="claim_rule_failed"}', values: 0+9x30}
  promql_expr_test:
  - expr: *firing
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="GatepassRequestsRefused", severity="warning"}', value: 1}
  - {expr: *firing, eval_time: 22m, exp_samples: []}

- name: the issuer's own faults are critical until a certificate is issued
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_certificates_total{outcome="issued"}', values: 5x20 6x9}
  - {series: 'gatepass_certificates_total{outcome="signer_unavailable"}', values: 0+9x30}
  promql_expr_test:
  - expr: *firing
    eval_time: 20m
    exp_samples:
    - {labels: '{alertname="GatepassNotIssuing", severity="critical"}', value: 1}
  - {expr: *firing, eval_time: 22m, exp_samples: []}

- name: no issuer runs
  interval: 1m
  input_series:
  - {series: 'up', values: 0x9}
  promql_expr_test:
  - expr: *firing
    eval_time: 6m
    exp_samples:
    - {labels: '{alertname="GatepassNotIssuing", severity="critical"}', value: 1}

- name: single events raise alerts
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_uptime_seconds{pod="a"}', values: 9000+60x50}
  - {series: 'gatepass_findings_total{pod="a", finding="break-glass-used"}', values: 0x4 1x45}
  - {series: 'gatepass_audit_records_lost_total{pod="a"}', values: 0x4 1x45}
  - {series: 'gatepass_recording_failures_total{pod="a", outcome="continued"}', values: 0x4 1x45}
  - {series: 'gatepass_notifications_total{pod="a", outcome="failed"}', values: 0x4 1x45}
  promql_expr_test:
  - {expr: *firing, eval_time: 4m, exp_samples: []}
  - expr: *firing
    eval_time: 6m
    exp_samples:
    - {labels: '{alertname="GatepassFinding", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassAuditRecordsLost", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassShellUnrecorded", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassNotificationsFailing", severity="warning"}', value: 1}
  - {expr: *firing, eval_time: 40m, exp_samples: []}

- name: events before the first scrape raise alerts
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_uptime_seconds{pod="a"}', values: 20+60x50}
  - {series: 'gatepass_findings_total{pod="a", finding="break-glass-used"}', values: 1x50}
  - {series: 'gatepass_audit_records_lost_total{pod="a"}', values: 1x50}
  - {series: 'gatepass_recording_failures_total{pod="a", outcome="continued"}', values: 1x50}
  - {series: 'gatepass_notifications_total{pod="a", outcome="failed"}', values: 1x50}
  promql_expr_test:
  - expr: *firing
    eval_time: 1m
    exp_samples:
    - {labels: '{alertname="GatepassFinding", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassAuditRecordsLost", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassShellUnrecorded", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassNotificationsFailing", severity="warning"}', value: 1}
  - {expr: *firing, eval_time: 40m, exp_samples: []}

- name: old events raise no alert in a new Prometheus
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_uptime_seconds{pod="a"}', values: 9000+60x9}
  - {series: 'gatepass_findings_total{pod="a", finding="break-glass-used"}', values: 1x9}
  - {series: 'gatepass_audit_records_lost_total{pod="a"}', values: 1x9}
  - {series: 'gatepass_recording_failures_total{pod="a", outcome="continued"}', values: 1x9}
  - {series: 'gatepass_notifications_total{pod="a", outcome="failed"}', values: 1x9}
  promql_expr_test:
  - {expr: *firing, eval_time: 1m, exp_samples: []}

- name: a finding right after a restart raises an alert, although the count is the same
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_uptime_seconds{pod="a"}', values: 9000+60x4 20+60x4}
  - {series: 'gatepass_findings_total{pod="a", finding="break-glass-used"}', values: 1x9}
  promql_expr_test:
  - expr: *firing
    eval_time: 6m
    exp_samples:
    - {labels: '{alertname="GatepassFinding", severity="critical"}', value: 1}

- name: lasting failures raise alerts, and brief ones do not
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_identity_providers_failing', values: 1 1 0 1x15 0x5}
  - {series: 'gatepass_impersonation_denied', values: 1 1 0 1x15 0x5}
  - {series: 'gatepass_key_sync_failing', values: 1 1 0 1x15 0x5}
  - {series: 'gatepass_configuration_refused', values: 1 1 0 1x15 0x5}
  - {series: 'gatepass_serving_certificate_untrusted', values: 1 1 0 1x15 0x5}
  promql_expr_test:
  - {expr: *firing, eval_time: 1m, exp_samples: []}
  - expr: *firing
    eval_time: 5m
    exp_samples:
    - {labels: '{alertname="GatepassIdentityProviderFailing", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassImpersonationDenied", severity="critical"}', value: 1}
  - expr: *firing
    eval_time: 15m
    exp_samples:
    - {labels: '{alertname="GatepassIdentityProviderFailing", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassImpersonationDenied", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassKeySyncFailing", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassConfigurationRefused", severity="warning"}', value: 1}
    - {labels: '{alertname="GatepassServingCertificateUntrusted", severity="warning"}', value: 1}
  - {expr: *firing, eval_time: 20m, exp_samples: []}

- name: a warning precedes a certificate's expiry
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_certificate_expiry_seconds', values: 900x20 90000x5}
  - {series: 'gatepass_expiring_certificates', values: 1x20 0x5}
  promql_expr_test:
  - expr: *firing
    eval_time: 10m
    exp_samples:
    - {labels: '{alertname="GatepassCertificateExpiring", severity="warning"}', value: 1}
  - expr: *firing
    eval_time: 16m
    exp_samples:
    - {labels: '{alertname="GatepassCertificateExpiring", severity="warning"}', value: 1}
    - {labels: '{alertname="GatepassCertificateExpired", severity="critical"}', value: 1}
  - {expr: *firing, eval_time: 22m, exp_samples: []}

- name: undone changes to the keys raise alerts for an hour
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_refused_keys_seen_seconds', values: 0x69 4200x70}
  - {series: 'gatepass_dropped_keys_seen_seconds', values: 0x69 4200x70}
  promql_expr_test:
  - {expr: *firing, eval_time: 69m, exp_samples: []}
  - expr: *firing
    eval_time: 71m
    exp_samples:
    - {labels: '{alertname="GatepassKeysRefused", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassDroppedKeysWrittenBack", severity="critical"}', value: 1}
  - {expr: *firing, eval_time: 131m, exp_samples: []}

- name: a rotation may overlap for long, but not wait for a replica
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_key_rotation_step{step="overlap"}', values: 1x39 0x40}
  - {series: 'gatepass_key_rotation_step{step="remove"}', values: 0x39 1x40}
  promql_expr_test:
  - {expr: *firing, eval_time: 39m, exp_samples: []}
  - expr: *firing
    eval_time: 71m
    exp_samples:
    - {labels: '{alertname="GatepassKeyRotationStuck", severity="warning"}', value: 1}

- name: the API server fails
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_revocation_view_age_seconds', values: 0+60x9}
  - {series: 'gatepass_gateway_requests_total{outcome="failed"}', values: 0+9x9}
  - {series: 'gatepass_webhook_probes_total{outcome="failed"}', values: 0+2x9}
  promql_expr_test:
  - expr: *firing
    eval_time: 8m
    exp_samples:
    - {labels: '{alertname="GatepassRevocationsStale", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassGatewayFailing", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassRevocationsNotEnforced", severity="critical"}', value: 1}

- name: revocations pile up
  interval: 1m
  input_series:
  - *running
  - {series: gatepass_revocations, values: 2000x64 2001x70}
  promql_expr_test:
  - expr: *firing
    eval_time: 64m
    exp_samples: []
  - expr: *firing
    eval_time: 130m
    exp_samples:
    - {labels: '{alertname="GatepassManyRevocations", severity="warning"}', value: 1}

- name: of the closed requests, only stalled ones raise an alert
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_gateway_closed_requests_total{reason="revoked"}', values: 0+9x9}
  - {series: 'gatepass_gateway_closed_requests_total{reason="stalled"}', values: 0x4 256x4}
  promql_expr_test:
  - expr: *firing
    eval_time: 3m
    exp_samples: []
  - expr: *firing
    eval_time: 6m
    exp_samples:
    - {labels: '{alertname="GatepassMemoryShort", severity="warning"}', value: 1}

- name: storage fails
  interval: 1m
  input_series:
  - *running
  - {series: 'gatepass_certificates_total{outcome="audit_unavailable"}', values: 0 1x5}
  - {series: 'gatepass_recording_failures_total{outcome="refused"}', values: 0 1x5}
  promql_expr_test:
  - expr: *firing
    eval_time: 2m
    exp_samples:
    - {labels: '{alertname="GatepassAuditRefused", severity="critical"}', value: 1}
    - {labels: '{alertname="GatepassRecordingFailing", severity="warning"}', value: 1}
