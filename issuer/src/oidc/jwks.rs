//! Fetches and caches the identity providers' signing keys (JWKS).

mod fetch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
pub(crate) use fetch::supported_scopes;
pub use fetch::{FetchError, Fetcher, TlsSetupError};
use futures_util::future::{join_all, try_join_all};
use gatepass_core::token::id_token::{KeySet, KeySets};
use gatepass_core::token::idp::IdentityProvider;
use serde_json::{Map, Value};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

use super::probe::Probe;

/// The minimum interval between fetches from one provider, including failed ones.
const COOLDOWN: Duration = Duration::from_secs(10);
/// How long a request waits for a fetch. It is short enough for the plugin to receive an error
/// before its own timeout. The fetch itself continues in the background.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between background fetches. While fetches succeed, it bounds how long a withdrawn
/// key is accepted.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// How long a starting replica waits for an unresponsive provider.
const FIRST_FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a key set is used while new fetches fail.
const MAX_CACHE_AGE: Duration = Duration::from_secs(24 * 60 * 60);

struct JwksCache {
    keys: Arc<KeySet>,
    metadata: Map<String, Value>,
    fetched_at: Instant,
}

struct FetchAttempt {
    finished_at: Instant,
    succeeded: bool,
}

/// Fetches and caches one provider's metadata and keys.
struct Source {
    issuer: String,
    certificate_authority: Option<String>,
    fetcher: Fetcher,
    cache: ArcSwapOption<JwksCache>,
    /// Locked during a fetch, so that there is only one at a time.
    last_attempt: Mutex<Option<FetchAttempt>>,
    is_failing: AtomicBool,
    probe: Probe,
}

/// An identity provider whose users could not log in.
#[derive(Debug, thiserror::Error)]
#[error("cannot fetch the signing keys of the identity provider {issuer}: {cause}")]
pub(crate) struct KeysUnavailable {
    issuer: String,
    cause: String,
}

/// The keys of all identity providers.
pub struct JwksSources {
    sources: Vec<Arc<Source>>,
}

impl JwksSources {
    /// Creates one source per provider, without fetching anything.
    pub fn new<'a>(
        idps: impl IntoIterator<Item = &'a IdentityProvider>,
    ) -> Result<Self, TlsSetupError> {
        Self::reusing(
            idps,
            &Self {
                sources: Vec::new(),
            },
        )
    }

    /// Creates one source per provider. A provider that is also in `old` keeps its keys and the
    /// time of its last fetch.
    ///
    /// If the provider's `certificate_authority` has changed, its cached keys are discarded,
    /// because the old CA may have been compromised.
    pub fn reusing<'a>(
        idps: impl IntoIterator<Item = &'a IdentityProvider>,
        old: &Self,
    ) -> Result<Self, TlsSetupError> {
        let source_for = |idp: &IdentityProvider| {
            let is_same_provider = |source: &&Arc<Source>| {
                source.issuer == idp.issuer
                    && source.certificate_authority == idp.certificate_authority
            };
            if let Some(existing) = old.sources.iter().find(is_same_provider) {
                return Ok(Arc::clone(existing));
            }

            let fetcher = Fetcher::new(&idp.issuer, idp.certificate_authority.as_deref())?;
            Ok(Arc::new(Source {
                issuer: idp.issuer.clone(),
                certificate_authority: idp.certificate_authority.clone(),
                probe: Probe::new(fetcher.client.clone(), fetcher.metadata_url()),
                fetcher,
                cache: ArcSwapOption::empty(),
                last_attempt: Mutex::new(None),
                is_failing: AtomicBool::new(false),
            }))
        };

        Ok(Self {
            sources: idps.into_iter().map(source_for).collect::<Result<_, _>>()?,
        })
    }

    /// Fetches the keys of each provider that `old` lacks, or has with another CA. The other
    /// providers are not contacted, so their outage causes no error.
    pub(crate) async fn fetch_new(&self, old: &Self) -> Result<(), KeysUnavailable> {
        let is_new = |source: &&Arc<Source>| !old.sources.iter().any(|it| Arc::ptr_eq(it, source));
        let new_sources = self.sources.iter().filter(is_new);

        try_join_all(new_sources.map(|source| source.fetch_first())).await?;
        Ok(())
    }

    /// Creates sources with preloaded keys. They do not use the network until the cooldown has
    /// passed.
    #[cfg(test)]
    pub(crate) fn with_keys<'a>(
        idps: impl IntoIterator<Item = &'a IdentityProvider>,
        keys_for: impl Fn(&str) -> Option<KeySet>,
    ) -> Self {
        let sources = Self::new(idps).expect("HTTPS clients");
        for source in &sources.sources {
            let cached = keys_for(&source.issuer).map(|keys| JwksCache {
                keys: Arc::new(keys),
                metadata: Map::new(),
                fetched_at: Instant::now(),
            });
            source.cache.store(cached.map(Arc::new));
            // Record a recent fetch, so that the cooldown prevents network requests.
            let lock_result = source.last_attempt.try_lock().map(|mut last_attempt| {
                *last_attempt = Some(FetchAttempt {
                    finished_at: Instant::now(),
                    succeeded: true,
                })
            });
            lock_result.expect("the lock is not shared yet");
        }
        sources
    }

    /// The current keys of all providers.
    pub fn snapshot(&self) -> KeySets {
        self.sources
            .iter()
            .map(|source| source.current_keys())
            .collect()
    }

    /// The `scopes_supported` of the provider at `index`, if known.
    pub fn supported_scopes(&self, index: usize) -> Option<Vec<String>> {
        supported_scopes(&self.sources.get(index)?.cache.load().as_ref()?.metadata)
    }

    /// Returns the HTTP client and metadata for the provider at `index`, or `None` until the
    /// metadata has been fetched.
    pub(crate) fn client_and_metadata(
        &self,
        index: usize,
    ) -> Option<(reqwest::Client, Map<String, Value>)> {
        let source = self.sources.get(index)?;
        Some((
            source.fetcher.client.clone(),
            source.cache.load().as_ref()?.metadata.clone(),
        ))
    }

    /// The OIDC issuer URLs of the providers whose keys are unavailable.
    pub fn providers_without_keys(&self) -> Vec<&str> {
        self.sources
            .iter()
            .filter(|source| source.current_keys().is_none())
            .map(|source| source.issuer.as_str())
            .collect()
    }

    /// The number of providers whose last fetch returned no usable key. Cached keys do not help
    /// their users, who need the provider for each login and renewal.
    pub(crate) fn failing_count(&self) -> usize {
        self.sources
            .iter()
            .filter(|source| source.is_failing.load(Ordering::Relaxed))
            .count()
    }

    /// Whether the provider with this OIDC issuer URL cannot refresh its users' tokens now.
    pub(crate) async fn is_provider_down(&self, issuer: &str) -> bool {
        let Some(source) = self.sources.iter().find(|source| source.issuer == issuer) else {
            return false;
        };

        let token_endpoint = source.token_endpoint();
        source.probe.is_down(token_endpoint.as_deref()).await
    }

    /// Fetches the keys of the provider at `index`, unless the last attempt was less than 10 s ago.
    /// Returns whether the last attempt succeeded, or `false` if there is no result within
    /// `REFRESH_TIMEOUT`.
    pub async fn refresh(&self, index: usize) -> bool {
        let Some(source) = self.sources.get(index).cloned() else {
            return false;
        };

        // A separate task survives cancellation of the request that triggered it. Otherwise an
        // attacker could start and cancel a fetch after each cooldown, and the issuer would never
        // see new keys.
        let fetch_task = tokio::spawn(async move { source.fetch().await });
        matches!(
            tokio::time::timeout(REFRESH_TIMEOUT, fetch_task).await,
            Ok(Ok(true))
        )
    }

    /// Waits up to 5 s for each provider's first fetch to succeed or fail.
    pub async fn wait_for_first_fetch(&self) {
        let fetches = join_all((0..self.sources.len()).map(|index| self.refresh(index)));
        let _timed_out = tokio::time::timeout(FIRST_FETCH_TIMEOUT, fetches).await;
    }

    /// Refreshes the keys of all providers periodically. Never returns.
    pub async fn refresh_forever(self: Arc<Self>) {
        join_all((0..self.sources.len()).map(|index| self.refresh_provider_forever(index))).await;
    }

    async fn refresh_provider_forever(&self, index: usize) {
        let source = &self.sources[index];
        loop {
            if !source.fetch().await {
                sleep(COOLDOWN).await;
                continue;
            }

            let token_endpoint = source.token_endpoint();
            tokio::join!(
                source.probe.prepare(token_endpoint.as_deref()),
                sleep(REFRESH_INTERVAL)
            );
        }
    }
}

impl Source {
    fn current_keys(&self) -> Option<Arc<KeySet>> {
        let cached = self.cache.load();
        let cached = cached
            .as_ref()
            .filter(|cached| cached.fetched_at.elapsed() < MAX_CACHE_AGE)?;
        Some(Arc::clone(&cached.keys))
    }

    fn token_endpoint(&self) -> Option<String> {
        let cache = self.cache.load_full()?;
        Some(cache.metadata.get("token_endpoint")?.as_str()?.to_owned())
    }

    /// Unlike [`Self::fetch`], returns a failure instead of logging it.
    async fn fetch_first(&self) -> Result<(), KeysUnavailable> {
        let cause = match tokio::time::timeout(REFRESH_TIMEOUT, self.download()).await {
            Ok(Ok(cache)) if !cache.keys.is_empty() => {
                self.cache.store(Some(Arc::new(cache)));
                return Ok(());
            }
            Ok(Ok(_)) => "it publishes no usable signing key".to_owned(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {} s", REFRESH_TIMEOUT.as_secs()),
        };

        let issuer = self.issuer.clone();
        Err(KeysUnavailable { issuer, cause })
    }

    async fn download(&self) -> Result<JwksCache, FetchError> {
        let metadata = self.fetcher.metadata().await?;
        let keys = self.fetcher.keys(&metadata).await?;

        Ok(JwksCache {
            keys: Arc::new(keys),
            metadata,
            fetched_at: Instant::now(),
        })
    }

    async fn fetch(&self) -> bool {
        let mut last_attempt = self.last_attempt.lock().await;
        // Another request may have fetched the keys while this one waited for the lock.
        if let Some(attempt) = last_attempt.as_ref()
            && attempt.finished_at.elapsed() < COOLDOWN
        {
            return attempt.succeeded;
        }

        let fetched = self.download().await;

        let has_keys = fetched.as_ref().is_ok_and(|cache| !cache.keys.is_empty());
        self.is_failing.store(!has_keys, Ordering::Relaxed);

        let succeeded = fetched.is_ok();
        *last_attempt = Some(FetchAttempt {
            finished_at: Instant::now(),
            succeeded,
        });

        match fetched {
            Ok(cache) => {
                if !has_keys {
                    tracing::warn!(issuer = %self.issuer, "the identity provider publishes no \
                        usable signing key, so its users cannot log in");
                }
                tracing::debug!(issuer = %self.issuer, keys = cache.keys.len(), "fetched keys");
                self.cache.store(Some(Arc::new(cache)));
            }
            Err(error) => {
                tracing::warn!(issuer = %self.issuer, %error, "cannot fetch the identity provider's keys")
            }
        }
        succeeded
    }
}

#[cfg(test)]
pub(crate) mod tests;
