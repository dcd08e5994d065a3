//! Establishes trust in an issuer by pinning its URL, CA, cluster ID, identity provider, client ID
//! and tenant. These values are the issuer's *pins*. No token is sent to an issuer until it is
//! trusted.

use std::collections::BTreeMap;
use std::mem;

use gatepass_api::gateway::Discovery;
use gatepass_api::kubeconfig::EXTENSION;
use gatepass_api::{Binding, ClusterInfo, IdentityProvider};
use time::Duration;

use super::{LoginOptions, SupportedFlow, choose_flow};
use crate::auth::context::{AuthContext, TrustedContext};
use crate::config::ca_bundle::same_cas;
use crate::config::settings::{IssuerSettings, IssuerUrl, normalize_certificates, read_pem};
use crate::config::trusted_issuers::{self, PinnedIdp, TrustError, TrustedIssuer};
use crate::error::{CommandError, Error};
use crate::issuer::IssuerError;
use crate::tenant::Tenant;
use crate::text::escape::{Escaped, is_plain};

/// The system's CAs do not verify a new issuer, and nothing names another CA.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}\n  if the issuer has a private CA, the kubeconfig must pass it to the plugin: as \
     `certificateAuthorityData` in the cluster's extension {EXTENSION}, with `provideClusterInfo: \
     true` in the exec entry"
)]
struct MissingCa(IssuerError);

impl CommandError for MissingCa {
    fn hint(&self) -> Option<String> {
        self.0.hint()
    }
}

/// Returns the issuer's pins for a command that logs in on demand, such as `get-credential`. A new
/// issuer is trusted if the configuration file lists it or the user confirms it at the terminal.
pub async fn ensure_trusted<'a>(ctx: &AuthContext<'a>) -> Result<TrustedContext<'a>, Error> {
    if let Some(pinned) = ctx.trusted_issuers().find(ctx.issuer)? {
        check_settings(ctx, &pinned)?;
        return Ok(ctx.with_pins(pinned));
    }

    let configured = ctx.settings.file.issuer_settings(ctx.issuer);
    let ca = match configured {
        Some(configured) => configured_ca(ctx, configured)?,
        None if ctx.ui.interactive() => ctx.settings.issuer_ca.clone(),
        None => return Err(TrustError::NotTrusted(ctx.issuer.clone()).into()),
    };

    let kubeconfig_lacks_ca = configured.is_none() && ca.is_none();
    let (proposed, _) = match propose_pins(ctx, ca, &LoginOptions::default(), None).await {
        Err(Error::Issuer(error)) if kubeconfig_lacks_ca && error.is_unknown_ca() => {
            return Err(MissingCa(error).into());
        }
        proposal => proposal?,
    };
    show_pins(ctx, "new issuer", &proposed);

    // Repeat the URL: the issuer controls the names shown above, and long ones could push the URL
    // off the screen.
    let question = format!(
        "Trust this issuer? Answer yes only if your platform team gave you this URL: {}",
        Escaped(ctx.issuer.as_str())
    );
    if configured.is_none() && !ctx.ui.confirm(&question) {
        return Err(TrustError::Declined(ctx.issuer.clone()).into());
    }

    ctx.trusted_issuers()
        .save(proposed.clone(), ctx.issuer, None)?;
    Ok(ctx.with_pins(proposed))
}

/// Returns the trusted issuer for a workload, with the identity provider of the workload's token.
/// Nothing is stored: a kubeconfig can set `GATEPASS_ID_TOKEN` or a similar variable, and must not
/// be able to change how the user logs in.
pub(super) async fn trust_for_workload<'a>(
    ctx: &AuthContext<'a>,
) -> Result<TrustedContext<'a>, Error> {
    let pinned = ctx.trusted_issuers().find(ctx.issuer)?;
    let ca = match (&pinned, ctx.settings.file.issuer_settings(ctx.issuer)) {
        (Some(pinned), _) => {
            check_settings(ctx, pinned)?;
            pinned.certificate_authority.clone()
        }
        (None, Some(configured)) => configured_ca(ctx, configured)?,
        (None, None) => return Err(TrustError::NotTrusted(ctx.issuer.clone()).into()),
    };

    let (current, _) = propose_pins(ctx, ca, &LoginOptions::default(), None).await?;
    if let Some(pinned) = pinned
        && pinned.cluster_id != current.cluster_id
    {
        let was = &pinned.cluster_id;
        let now = &current.cluster_id;
        return Err(pin_changed(ctx, "the cluster ID", was, now).into());
    }

    Ok(ctx.with_pins(current))
}

/// Returns the issuer's pins for an explicit `login`. A new issuer becomes trusted if its URL is
/// passed on the command line.
pub async fn trust_for_login(
    ctx: &AuthContext<'_>,
    args: &LoginOptions,
) -> Result<TrustedIssuer, Error> {
    if let Some(pinned) = ctx.trusted_issuers().find(ctx.issuer)? {
        return apply_login_args(ctx, pinned, args);
    }

    let is_configured = ctx.settings.file.issuer_settings(ctx.issuer).is_some();
    if args.issuer.is_none() && !is_configured {
        return Err(TrustError::NotTrusted(ctx.issuer.clone()).into());
    }

    let (proposed, _) = propose_pins(ctx, ctx.settings.issuer_ca.clone(), args, None).await?;
    show_pins(ctx, "new issuer", &proposed);
    ctx.trusted_issuers()
        .save(proposed.clone(), ctx.issuer, args.replaces.as_deref())?;
    Ok(proposed)
}

/// Returns the pins of a trusted issuer, or fails if the command-line options conflict with them.
/// The options may set a new CA for the identity provider, which is stored during the login.
fn apply_login_args(
    ctx: &AuthContext<'_>,
    mut pinned: TrustedIssuer,
    args: &LoginOptions,
) -> Result<TrustedIssuer, Error> {
    check_settings(ctx, &pinned)?;

    let idp = &mut pinned.identity_provider;
    if let Some(requested) = args.idp.as_ref().filter(|url| **url != idp.issuer) {
        return Err(pin_changed(ctx, "the identity provider", &idp.issuer, requested).into());
    }
    if let Some(path) = args.idp_ca.clone() {
        idp.certificate_authority = Some(read_pem(path)?);
    }

    Ok(pinned)
}

/// Checks the issuer's cluster information against the pins, and updates their clock offset, scopes
/// and maximum token age. Also returns the settings for the request to the identity provider, and
/// the flow to use.
pub(super) async fn refresh_pins<'a>(
    ctx: &TrustedContext<'a>,
    args: &LoginOptions,
) -> Result<(TrustedContext<'a>, IdentityProvider, SupportedFlow), Error> {
    let (mut discovery, offset) = ctx.client()?.discovery().await?;
    ctx.pins
        .identity_provider
        .correct_guessed_scopes(&mut discovery);

    let offered = trusted_issuers::check_pins(&ctx.pins, ctx.issuer, &discovery.cluster)?;
    let chosen = choose_flow(ctx, args, &offered.flows);
    let flow = chosen.ok_or_else(|| TrustError::NoFlow(ctx.issuer.clone()))?;

    ctx.save_clock_offset(offset);
    let mut updated = ctx.pins.clone();
    updated.measured_offset = offset;
    let idp = &mut updated.identity_provider;
    if idp.scopes != offered.scopes {
        ctx.say(&format!(
            "the issuer's OAuth scopes have changed since the last login: {} (previously: {})",
            Escaped(&offered.scopes.join(" ")),
            Escaped(&idp.scopes.join(" "))
        ));
    }
    idp.scopes = offered.scopes.clone();
    idp.client_secret = offered.client_secret.clone();
    idp.max_token_age_seconds = offered.max_token_age_seconds;

    ctx.update_issuer(|stored| {
        // Skip the update if the user trusted a different identity provider during the request.
        let stored_idp = &stored.identity_provider;
        if stored_idp.shares_session_with(idp) && stored_idp.tenant == idp.tenant {
            stored.identity_provider = idp.clone();
        }
    });

    let mut idp_settings = offered.clone();
    add_shared_scopes(ctx, &mut idp_settings.scopes)?;
    Ok((ctx.with_pins(updated), idp_settings, flow))
}

/// The new session replaces the one that other clusters share, so it needs their scopes too. Only
/// scopes that the old session had are added, because the provider might reject others and fail
/// this login. A cluster that needs more starts its own login.
fn add_shared_scopes(ctx: &TrustedContext<'_>, scopes: &mut Vec<String>) -> Result<(), Error> {
    let old_session = ctx.session().ok().flatten();
    let was_needed = |scope: &String| {
        let session = old_session.as_ref();
        session.is_some_and(|old| old.scopes.contains(scope) && !old.can_do_without(scope))
    };

    for issuer in ctx.issuers_sharing_session()? {
        for scope in issuer.identity_provider.scopes {
            if was_needed(&scope) && !scopes.contains(&scope) {
                scopes.push(scope);
            }
        }
    }
    Ok(())
}

/// Fetches an issuer's discovery document and builds its pins, without storing them. `ca` is the
/// issuer's private CA. `existing` holds the current pins if the issuer is already trusted.
pub async fn propose_pins(
    ctx: &AuthContext<'_>,
    ca: Option<String>,
    args: &LoginOptions,
    existing: Option<&TrustedIssuer>,
) -> Result<(TrustedIssuer, Discovery), Error> {
    let (mut discovery, offset) = ctx.issuer_client(ca.as_deref())?.discovery().await?;
    if let Some(existing) = existing {
        existing
            .identity_provider
            .correct_guessed_scopes(&mut discovery);
    }

    let info = &discovery.cluster;
    let configured = ctx.settings.file.issuer_settings(ctx.issuer);
    let configured_idp = configured.and_then(|configured| configured.identity_provider.as_ref());
    let requested_idp = args.idp.as_ref().or(configured_idp);
    let is_offered = |url: &&String| {
        info.identity_providers
            .iter()
            .any(|idp| idp.issuer == **url)
    };
    let pinned_idp = existing.map(|existing| &existing.identity_provider.issuer);
    let idp = requested_idp.or(pinned_idp.filter(is_offered));
    let kept_client = existing
        .filter(|_| args.keeps_client)
        .map(|existing| &existing.identity_provider);

    let mut proposed = match &ctx.settings.workload {
        Some(source) => TrustedIssuer {
            measured_offset: offset,
            ..pins_for_idp(
                ctx.issuer,
                info,
                source.provider(ctx.issuer, info, requested_idp)?,
            )?
        },
        None => pins_from_discovery(ctx.issuer, info, idp.map(String::as_str), kept_client)?,
    };
    proposed.certificate_authority = ca;

    if let Some(existing) = existing {
        carry_over(existing, &mut proposed);
    }
    if let Some(path) = args.idp_ca.clone() {
        proposed.identity_provider.certificate_authority = Some(read_pem(path)?);
    }

    check_config_file(ctx, &proposed)?;
    Ok((proposed, discovery))
}

/// Keeps what this machine has learned about an issuer that it trusts again.
fn carry_over(existing: &TrustedIssuer, proposed: &mut TrustedIssuer) {
    proposed.shown = existing.shown.clone();
    proposed.logins = existing.logins.clone();
    proposed.hosts = existing.hosts.clone();
    proposed.measured_offset = existing.measured_offset;
    proposed.longest_session = existing.longest_session;

    // No profile has logged in with a new client yet. A logout still finds the old client's
    // sessions through `logins`.
    if !existing
        .identity_provider
        .shares_session_with(&proposed.identity_provider)
    {
        for fingerprint in proposed.shown.values_mut().map(mem::take) {
            if !fingerprint.is_empty() && !proposed.logins.contains(&fingerprint) {
                proposed.logins.push(fingerprint);
            }
        }
    }

    let idp = &mut proposed.identity_provider;
    keep_order(
        &existing.certificate_authority,
        &mut proposed.certificate_authority,
    );
    keep_order(
        &existing.identity_provider.certificate_authority,
        &mut idp.certificate_authority,
    );

    let is_same_idp = idp.issuer == existing.identity_provider.issuer;
    if is_same_idp && idp.certificate_authority.is_none() {
        idp.certificate_authority = existing.identity_provider.certificate_authority.clone();
    }
}

/// A reordered CA bundle is not a change, so the pin stays exactly as it is.
fn keep_order(pinned: &Option<String>, proposed: &mut Option<String>) {
    if same_cas(pinned.as_deref(), proposed.as_deref()) {
        proposed.clone_from(pinned);
    }
}

/// Builds pins from a discovery response. `idp` selects the identity provider, and is required if
/// several are usable. `kept_client` is chosen if it is usable.
fn pins_from_discovery(
    url: &IssuerUrl,
    info: &ClusterInfo,
    idp: Option<&str>,
    kept_client: Option<&PinnedIdp>,
) -> Result<TrustedIssuer, TrustError> {
    let no_idp = |problem: &str| TrustError::NoIdp {
        url: url.clone(),
        problem: problem.into(),
    };

    let mut usable: Vec<_> = info
        .identity_providers
        .iter()
        .filter(|offered| idp.is_none_or(|requested| requested == offered.issuer))
        .collect();
    if usable.is_empty() {
        return Err(no_idp(match idp {
            Some(_) => "the issuer does not accept the identity provider that you chose",
            None => "none is configured",
        }));
    }

    usable.retain(|offered| {
        let has_supported_flow = SupportedFlow::ALL
            .iter()
            .any(|flow| flow.is_in(&offered.flows));
        has_supported_flow && offered.binding == Binding::Required
    });

    if let Some(kept) = kept_client
        && let Some(offered) = usable.iter().find(|offered| kept.is_client(offered))
    {
        return pins_for_idp(url, info, offered);
    }

    // If one provider has several clients, take the first: the issuer lists the preferred one
    // first.
    usable.dedup_by(|later, first| later.issuer == first.issuer);

    let chosen = match usable.as_slice() {
        [] => {
            return Err(no_idp(
                "the plugin needs a client with the `browser` or `device` flow and `binding: \
                 required` in the issuer's configuration",
            ));
        }
        [only] => only,
        several => {
            let choices = several
                .iter()
                .map(|offered| Escaped(&offered.issuer).to_string());
            return Err(TrustError::AmbiguousIdp {
                url: url.clone(),
                choices: choices.collect(),
            });
        }
    };
    pins_for_idp(url, info, chosen)
}

fn pins_for_idp(
    url: &IssuerUrl,
    info: &ClusterInfo,
    chosen: &IdentityProvider,
) -> Result<TrustedIssuer, TrustError> {
    let names = [&info.cluster_id, &chosen.issuer, &chosen.client_id];
    let all_plain = names
        .into_iter()
        .chain(&chosen.scopes)
        .all(|name| is_plain(name));
    if !all_plain || !chosen.issuer.starts_with("https://") {
        return Err(TrustError::NoIdp {
            url: url.clone(),
            problem: "the identity provider's URL is not https, or that URL, the cluster ID, the \
                      client ID or a scope contains control characters"
                .into(),
        });
    }

    Ok(TrustedIssuer {
        url: url.as_str().into(),
        certificate_authority: None,
        cluster_id: info.cluster_id.clone(),
        cluster_name: info.name.clone(),
        identity_provider: PinnedIdp {
            issuer: chosen.issuer.clone(),
            client_id: chosen.client_id.clone(),
            tenant: Tenant::requested_by(chosen),
            client_secret: chosen.client_secret.clone(),
            scopes: chosen.scopes.clone(),
            certificate_authority: chosen
                .certificate_authority
                .as_deref()
                .and_then(normalize_certificates),
            max_token_age_seconds: chosen.max_token_age_seconds,
        },
        measured_offset: Duration::ZERO,
        longest_session: None,
        shown: BTreeMap::new(),
        logins: Vec::new(),
        hosts: BTreeMap::new(),
    })
}

/// Checks the pins against the kubeconfig, the command line and the configuration file. This check
/// runs each time the pins are used, not only when the issuer is first trusted.
pub fn check_settings(ctx: &AuthContext<'_>, trusted: &TrustedIssuer) -> Result<(), TrustError> {
    check_ca(ctx, trusted.certificate_authority.as_deref())?;
    check_config_file(ctx, trusted)
}

/// Returns the CA of an issuer that the configuration file lists. Fails if the kubeconfig or the
/// command line specifies a different CA, because a kubeconfig must not override the configuration
/// file.
fn configured_ca(
    ctx: &AuthContext<'_>,
    configured: &IssuerSettings,
) -> Result<Option<String>, Error> {
    let path = configured.certificate_authority.clone();
    let ca = path.map(read_pem).transpose()?;
    check_ca(ctx, ca.as_deref())?;
    Ok(ca)
}

fn check_ca(ctx: &AuthContext<'_>, current_ca: Option<&str>) -> Result<(), TrustError> {
    match ctx.settings.issuer_ca.as_deref() {
        Some(requested_ca) if !same_cas(current_ca, Some(requested_ca)) => {
            let was = current_ca.map_or("a system CA", |_| "a private CA");
            let now =
                "a different CA, set by the kubeconfig, the configuration file or the command line";
            Err(pin_changed(ctx, "its CA", was, now))
        }
        _ => Ok(()),
    }
}

fn check_config_file(ctx: &AuthContext<'_>, trusted: &TrustedIssuer) -> Result<(), TrustError> {
    let Some(configured) = ctx.settings.file.issuer_settings(ctx.issuer) else {
        return Ok(());
    };

    let cluster = &trusted.cluster_id;
    let idp = &trusted.identity_provider.issuer;
    if let Some(expected) = configured.cluster_id.as_ref().filter(|id| *id != cluster) {
        return Err(TrustError::ClusterMismatch {
            url: ctx.issuer.clone(),
            expected: expected.clone(),
            reported: cluster.clone(),
        });
    }

    match &configured.identity_provider {
        Some(expected) if expected != idp => {
            let now = format!("{expected}, in the configuration file");
            Err(pin_changed(ctx, "the identity provider", idp, &now))
        }
        _ => Ok(()),
    }
}

fn pin_changed(ctx: &AuthContext<'_>, what: &'static str, was: &str, now: &str) -> TrustError {
    TrustError::pin_changed(ctx.issuer, what, was, now)
}

pub fn show_pins(ctx: &AuthContext<'_>, title: &str, trusted: &TrustedIssuer) {
    let idp = &trusted.identity_provider;
    let describe_ca = |ca: &Option<String>| match ca {
        Some(_) => "a private CA",
        None => "the system's CAs",
    };

    let tenant = if idp.tenant.is_empty() {
        String::new()
    } else {
        format!("\n  tenant             {}", Escaped(idp.tenant.to_string()))
    };

    ctx.say(&format!(
        "{title}\
         \n  URL                {} ({})\
         \n  cluster            {} (id {})\
         \n  identity provider  {} ({})\
         \n  client id          {}{tenant}\
         \n  scopes             {}",
        Escaped(&trusted.url),
        describe_ca(&trusted.certificate_authority),
        Escaped(&trusted.cluster_name),
        Escaped(&trusted.cluster_id),
        Escaped(&idp.issuer),
        describe_ca(&idp.certificate_authority),
        Escaped(&idp.client_id),
        Escaped(&idp.scopes.join(" ")),
    ));
}

#[cfg(test)]
mod tests;
