//! The gauges for the state of a replica: its keys, its configuration and what it depends on.

use gatepass_core::policy::key_rotation::Step;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Debug, Default)]
pub struct StateGauges {
    rotation_step: Family<[(&'static str, &'static str); 1], Gauge>,
    pub key_age: Gauge,
    pub write_back: Gauge,
    pub key_refusal: Gauge,
    pub key_sync_failing: Gauge,
    pub configuration_refused: Gauge,
    pub certificate_expiry: Gauge,
    pub expiring_certificates: Gauge,
    pub certificate_untrusted: Gauge,
    pub failing_providers: Gauge,
    pub impersonation_denied: Gauge,
}

impl StateGauges {
    pub fn set_rotation_step(&self, step: &Step) {
        for name in Step::NAMES {
            self.rotation_step
                .get_or_create(&[("step", name)])
                .set((name == step.name()).into());
        }
    }

    /// A draining replica's configuration is outdated and cannot be corrected, so it must raise no
    /// alert.
    pub fn clear_problems(&self) {
        self.rotation_step.clear();
        self.certificate_expiry.set(i64::MAX);

        for gauge in [
            &self.key_sync_failing,
            &self.configuration_refused,
            &self.expiring_certificates,
            &self.certificate_untrusted,
            &self.failing_providers,
            &self.impersonation_denied,
        ] {
            gauge.set(0);
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        let help =
            "1 for the step of the key rotation that this replica has loaded, and 0 for the others";
        registry.register("key_rotation_step", help, self.rotation_step.clone());

        let help =
            "Seconds since the client CA was created; a rotation replaces the marker key with it";
        registry.register("key_age_seconds", help, self.key_age.clone());

        let help = "Unix time at which the Secret last held keys that an emergency rotation had \
                    dropped, or 0";
        registry.register("dropped_keys_seen_seconds", help, self.write_back.clone());

        let help =
            "Unix time at which the replicas last undid an unusable change to the keys, or 0";
        registry.register("refused_keys_seen_seconds", help, self.key_refusal.clone());

        let help = "1 while the Secret that holds the keys cannot be read, loaded or restored";
        registry.register("key_sync_failing", help, self.key_sync_failing.clone());

        let help = "1 while the configuration on disk, or a file that it names, cannot be loaded";
        registry.register(
            "configuration_refused",
            help,
            self.configuration_refused.clone(),
        );

        let help = "Unix time at which the first configured certificate expires";
        registry.register(
            "certificate_expiry_seconds",
            help,
            self.certificate_expiry.clone(),
        );

        let help = "Configured certificates that have at most a tenth of their lifetime left";
        registry.register(
            "expiring_certificates",
            help,
            self.expiring_certificates.clone(),
        );

        let help = "1 while `listen.tls.certificate` fails verification against \
                    `listen.tls.authority`, or the CA that signed it has expired";
        registry.register(
            "serving_certificate_untrusted",
            help,
            self.certificate_untrusted.clone(),
        );

        let help = "Identity providers from which the last fetch returned no usable signing key";
        registry.register(
            "identity_providers_failing",
            help,
            self.failing_providers.clone(),
        );

        let help = "1 if the API server denies the gateway's impersonation, or a proxy removes it";
        registry.register(
            "impersonation_denied",
            help,
            self.impersonation_denied.clone(),
        );
    }
}
