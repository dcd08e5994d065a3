//! Checks and builds the settings that depend on no key and no other file. The loader runs these
//! checks first, and they can also run where the files are missing, as in CI.

use gatepass_core::cluster::JwtAuthenticator;
use gatepass_core::policy::detection::{AllowedUser, DetectionRules};
use gatepass_core::policy::pattern::{Pattern, Patterns};
use gatepass_core::policy::sudo::Roles;

use super::authenticators::build_authenticators;
use super::file::{self, Configuration, Expected};
use super::sections::break_glass;
use super::sections::sudo::build_roles;
use super::{ConfigError, InvalidSetting, at_key};

/// Who may log in, which roles they may request, and which names are expected.
pub(crate) struct Policy {
    pub(crate) authenticators: Vec<JwtAuthenticator>,
    pub(super) roles: Roles,
    pub(super) detection_rules: DetectionRules,
}

impl Configuration {
    pub(crate) fn check_without_files(&self) -> Result<Policy, ConfigError> {
        Policy::new(self).map_err(|problem| ConfigError::new(&self.file, problem))
    }
}

impl Policy {
    pub(super) fn new(config: &Configuration) -> Result<Self, InvalidSetting> {
        let has_gateway = config.gateway.is_some();
        check_settings(config)?;

        let authenticators = build_authenticators(&config.authentication.jwt)?;
        let with_extra = authenticators
            .iter()
            .position(|one| !one.mapping.extra.is_empty());
        if !has_gateway && let Some(position) = with_extra {
            return Err(InvalidSetting::new(
                format!("authentication.jwt[{position}].claimMappings.extra"),
                "requires `gateway`, because client certificates cannot carry extra attributes",
            ));
        }

        break_glass::require_gateway(&config.break_glass, has_gateway)?;
        if let Some(web) = &config.web {
            web.browser_auth(&authenticators)?;
        }
        if let Some(recording) = &config.recording {
            recording.check(has_gateway)?;
        }
        if let Some(notifications) = &config.notifications {
            notifications.build(config.directory())?;
        }

        Ok(Self {
            authenticators,
            roles: build_roles(&config.sudo, has_gateway)?,
            detection_rules: build_detection_rules(&config.audit)?,
        })
    }
}

/// Checks the settings that no object is built from, and those that depend on each other.
fn check_settings(config: &Configuration) -> Result<(), InvalidSetting> {
    let has_proxy = config.listen.terminating_proxy.is_some();
    let bearer_tokens = config.gateway.map(|gateway| gateway.bearer_tokens);
    if has_proxy && bearer_tokens.is_some_and(|mode| mode != file::BearerTokens::Always) {
        return Err(InvalidSetting::new(
            "listen.terminatingProxy",
            "requires `gateway.bearerTokens: always`, because client certificates do not reach the \
             gateway through such a proxy",
        ));
    }

    let streams = config.gateway.unwrap_or_default().streams;
    let gets_renewals = streams.require_renewal && !config.listen.replicas.is_empty();
    if streams.drain_timeout.is_some() && !gets_renewals {
        return Err(InvalidSetting::new(
            "gateway.streams.drainTimeout",
            "requires `gateway.streams.requireRenewal` and `listen.replicas`, because a draining \
             replica keeps only the streams that other replicas renew",
        ));
    }

    let limits = [
        ("limits.maxConnections", config.limits.max_connections),
        (
            "gateway.maxConnections",
            config.gateway.unwrap_or_default().max_connections,
        ),
    ];
    if let Some((key, _)) = limits
        .iter()
        .find(|(_, limit)| !(1..=100_000).contains(limit))
    {
        return Err(InvalidSetting::new(*key, "must be from 1 to 100000"));
    }

    // Require a certificate that browsers trust, because a user who dismisses a certificate warning
    // exposes the session cookie to any on-path attacker.
    let is_trusted_by_browsers = config.listen.tls.certificate.is_some() || has_proxy;
    if config.web.is_some() && (config.gateway.is_none() || !is_trusted_by_browsers) {
        return Err(InvalidSetting::new(
            "web",
            "requires `gateway` and a certificate that browsers trust: set listen.tls.certificate, \
             or listen.terminatingProxy if a proxy terminates TLS",
        ));
    }
    Ok(())
}

fn build_detection_rules(audit: &file::Audit) -> Result<DetectionRules, InvalidSetting> {
    let compile_all = |key: &str, strings: &[String]| -> Result<Patterns, InvalidSetting> {
        let compile = |text: &String| {
            Pattern::new(text)
                .map_err(|error| InvalidSetting::new(key, format!("{text:?}: {error}")))
        };
        Ok(Patterns::new(
            strings.iter().map(compile).collect::<Result<_, _>>()?,
        ))
    };

    let build_allowed_user = |(position, allowed): (usize, &file::Allowed)| {
        let key = format!("audit.allowed[{position}]");
        Ok(AllowedUser {
            username: Pattern::new(&allowed.username).map_err(at_key(format!("{key}.username")))?,
            groups: compile_all(&format!("{key}.groups"), &allowed.groups)?,
        })
    };

    let Expected { usernames, groups } = &audit.expected;
    let compile_optional = |key, strings: &Option<Vec<String>>| {
        strings
            .as_deref()
            .map(|strings| compile_all(key, strings))
            .transpose()
    };

    Ok(DetectionRules::new(
        audit
            .allowed
            .iter()
            .enumerate()
            .map(build_allowed_user)
            .collect::<Result<_, InvalidSetting>>()?,
        compile_optional("audit.expected.usernames", usernames)?,
        compile_optional("audit.expected.groups", groups)?,
    ))
}
