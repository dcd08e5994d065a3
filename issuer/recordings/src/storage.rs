//! Stores recordings in a directory or a bucket, with one object per segment at
//! `DATE/ID/NUMBER.age`.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use data_encoding::HEXLOWER;
use futures_util::TryStreamExt as _;
use gatepass_core::timestamp::Timestamp;
use gatepass_terminal::wait::wait_for;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::{HttpError, HttpErrorKind};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path as Key;
use object_store::prefix::PrefixStore;
use object_store::{
    BackoffConfig, ObjectStore, ObjectStoreExt as _, PutMode, PutPayload, RetryConfig, RetryError,
};
use tokio::sync::Semaphore;
use url::Url;

/// How long a write may take, including retries.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

const WAIT_SUBJECT: &str = "the recording storage";
/// The maximum number of concurrent writes to a directory. Each write occupies a thread until the
/// file system responds, even after it has timed out. Without a limit, a hung mount would use up
/// all blocking threads, which DNS lookups also need.
const MAX_CONCURRENT_FILE_WRITES: usize = 32;
/// How often a write to a bucket is sent if its connection breaks.
const MAX_CREATE_ATTEMPTS: u32 = 5;
/// The maximum size of a segment that is read, in bytes. The gateway writes much smaller segments.
const MAX_SEGMENT_LEN: u64 = 16 << 20;

#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(
        "{0}; check that the storage location is correct and reachable, and that the credentials \
         allow access to it"
    )]
    Store(#[from] object_store::Error),
    #[error("{0}; correct the path in the storage location")]
    Path(#[from] object_store::path::Error),
    #[error(
        "the storage did not respond within {} s; check that it is running and reachable",
        WRITE_TIMEOUT.as_secs()
    )]
    Timeout,
    #[error(
        "the object is larger than any segment that the gateway writes; check who else can write \
         to the storage"
    )]
    TooLarge,
}

impl StorageError {
    pub fn is_forbidden(&self) -> bool {
        matches!(
            self,
            Self::Store(object_store::Error::PermissionDenied { .. })
        )
    }

    pub fn already_exists(&self) -> bool {
        matches!(self, Self::Store(object_store::Error::AlreadyExists { .. }))
    }
}

/// The value of `recording.storage` or `--storage`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    Directory(PathBuf),
    /// An `s3`, `gs` or `az` URL. Its query parameters are options for the `object_store` crate.
    Bucket(Url),
}

impl FromStr for Location {
    /// The message does not quote the input, which may contain a secret by mistake.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const SYNTAX_ERROR: &str =
            "expected a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX";
        if !text.is_empty() && !text.contains(':') || text.starts_with(['/', '.']) {
            return Ok(Self::Directory(text.into()));
        }

        let url = Url::parse(text)
            .ok()
            .filter(Url::has_host)
            .ok_or(SYNTAX_ERROR)?;

        let allowed_options: &[&str] = match url.scheme() {
            "s3" => &["endpoint", "region", "checksum_algorithm"],
            "az" => &["endpoint", "account_name"],
            "gs" => &[],
            _ => return Err(SYNTAX_ERROR),
        };
        let has_credentials = !url.username().is_empty() || url.password().is_some();
        if has_credentials
            || url
                .query_pairs()
                .any(|(name, _)| !allowed_options.contains(&&*name))
        {
            return Err(
                "the URL contains credentials or an unsupported parameter: s3 URLs support \
                 endpoint, region and checksum_algorithm, az URLs support endpoint and \
                 account_name, and gs URLs support none. Pass credentials in environment variables",
            );
        }

        let is_http = |text: &str| {
            Url::parse(text).is_ok_and(|url| ["http", "https"].contains(&url.scheme()))
        };
        if url
            .query_pairs()
            .any(|(name, value)| name == "endpoint" && !is_http(&value))
        {
            return Err("the `endpoint` parameter must be an https or http URL");
        }

        Ok(Self::Bucket(url))
    }
}

/// The ID of a recording, such as `2026-03-17T091500Z-5f2c81d0a7b3`. IDs sort by start time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordingId(String);

impl RecordingId {
    pub fn new(now: Timestamp) -> Self {
        let mut random = [0; 6];
        aws_lc_rs::rand::fill(&mut random).expect("the system provides random numbers");
        let time = now.to_rfc3339().replace(':', "");
        Self(format!("{time}-{}", HEXLOWER.encode(&random)))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The start of the session.
    pub(crate) fn started(&self) -> Timestamp {
        parse_start(&self.0).expect("an ID starts with a valid time")
    }

    fn key_prefix(&self) -> Key {
        Key::from_iter([&self.0[.."YYYY-MM-DD".len()], &self.0])
    }

    fn segment_key(&self, number: u32) -> Key {
        format!("{}/{number:08}.age", self.key_prefix()).into()
    }
}

fn parse_start(id: &str) -> Option<Timestamp> {
    Timestamp::parse_rfc3339(&format!(
        "{}:{}:{}",
        id.get(..13)?,
        id.get(13..15)?,
        id.get(15..18)?
    ))
}

impl FromStr for RecordingId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const PATTERN: &[u8] = b"0000-00-00T000000Z-000000000000";
        let matches_pattern = |(byte, pattern_byte): (u8, &u8)| {
            byte == *pattern_byte || *pattern_byte == b'0' && byte.is_ascii_hexdigit()
        };
        if text.len() == PATTERN.len()
            && text.bytes().zip(PATTERN).all(matches_pattern)
            && parse_start(text).is_some()
        {
            Ok(Self(text.to_owned()))
        } else {
            Err("expected an ID from `recordings list`, such as 2026-03-17T091500Z-5f2c81d0a7b3")
        }
    }
}

impl fmt::Display for RecordingId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Debug, Default)]
pub struct Segments {
    pub numbers: BTreeSet<u32>,
    /// When the newest segment was stored.
    pub(crate) modified: Timestamp,
}

#[derive(Clone)]
pub struct Storage {
    store: Arc<dyn ObjectStore>,
    /// Limits the concurrent writes to a directory.
    write_permits: Option<Arc<Semaphore>>,
    /// Whether the bucket has rejected a conditional write as unsupported, and has accepted every
    /// plain write since.
    lacks_conditional_writes: Arc<AtomicBool>,
}

/// Omits the store, which contains credentials.
impl fmt::Debug for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Storage")
    }
}

impl Storage {
    pub fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self {
            store,
            write_permits: None,
            lacks_conditional_writes: Arc::default(),
        }
    }

    fn for_directory(store: Arc<dyn ObjectStore>) -> Self {
        Self {
            write_permits: Some(Arc::new(Semaphore::new(MAX_CONCURRENT_FILE_WRITES))),
            ..Self::new(store)
        }
    }

    /// Opens the storage without sending a request, so that the issuer can start during a storage
    /// outage. A relative directory is resolved against `base`.
    pub fn open(location: &Location, base: &Path) -> Result<Self, StorageError> {
        Ok(match location {
            Location::Directory(path) => {
                let path = base.join(path);
                let path =
                    (path.canonicalize().or_else(|_| std::path::absolute(&path))).unwrap_or(path);
                let files = LocalFileSystem::new().with_fsync(true);
                Self::for_directory(Arc::new(PrefixStore::new(
                    files,
                    Key::from_absolute_path(path)?,
                )))
            }
            Location::Bucket(url) => Self::new(Arc::new(PrefixStore::new(
                bucket_client(url)?,
                Key::from_url_path(url.path())?,
            ))),
        })
    }

    pub async fn write(
        &self,
        id: &RecordingId,
        number: u32,
        data: PutPayload,
    ) -> Result<(), StorageError> {
        self.put(&id.segment_key(number), data).await
    }

    /// Checks that the storage accepts writes. Each call leaves a small object behind, because the
    /// issuer should not have permission to overwrite or delete objects.
    pub async fn probe(&self, now: Timestamp) -> Result<(), StorageError> {
        let key = format!("probes/{}", RecordingId::new(now));
        self.put(&key.into(), "probe\n".into()).await
    }

    async fn put(&self, key: &Key, data: PutPayload) -> Result<(), StorageError> {
        let write = async {
            let Some(write_permits) = &self.write_permits else {
                return self.create_object(key, data).await;
            };
            let permit = Arc::clone(write_permits).acquire_owned().await;
            let store = Arc::clone(&self.store);
            let key = key.clone();
            // The task outlives a timeout, and so holds the permit for as long as the thread is
            // occupied. The write is unconditional, because `PutMode::Create` needs hard links,
            // which many shared volumes lack.
            let task = tokio::spawn(async move {
                let _permit = permit;
                store.put(&key, data).await.map(drop)
            });
            task.await?
        };

        let result = tokio::time::timeout(WRITE_TIMEOUT, write).await;
        result.map_err(|_| StorageError::Timeout)??;
        Ok(())
    }

    /// Writes to a bucket on the condition that the object does not exist. On S3, a bucket policy
    /// can forbid overwriting only by requiring that condition. Falls back to a plain write if the
    /// server does not support it.
    async fn create_object(&self, key: &Key, data: PutPayload) -> object_store::Result<()> {
        let mut attempts = 0;
        while !self.lacks_conditional_writes.load(Ordering::Relaxed) {
            attempts += 1;
            match self
                .store
                .put_opts(key, data.clone(), PutMode::Create.into())
                .await
            {
                Err(error) if is_unsupported(&error) => break,
                // `object_store` repeats only unconditional writes after such an error.
                Err(error) if is_interrupted(&error) && attempts < MAX_CREATE_ATTEMPTS => {}
                result => return result.map(drop),
            }
        }

        let result = self.store.put(key, data).await;
        self.lacks_conditional_writes
            .store(result.is_ok(), Ordering::Relaxed);
        result.map(drop)
    }

    pub async fn read(&self, id: &RecordingId, number: u32) -> Result<Vec<u8>, StorageError> {
        let object = wait_for(WAIT_SUBJECT, self.store.get(&id.segment_key(number))).await?;
        if object.meta.size > MAX_SEGMENT_LEN {
            return Err(StorageError::TooLarge);
        }
        Ok(object.bytes().await?.into())
    }

    /// Returns the start of each day that has recordings.
    pub(crate) async fn days(&self) -> Result<BTreeSet<Timestamp>, StorageError> {
        let prefixes = wait_for(WAIT_SUBJECT, self.store.list_with_delimiter(None))
            .await?
            .common_prefixes;
        Ok(prefixes
            .iter()
            .filter_map(|day| Timestamp::parse_rfc3339(&format!("{day}T00:00:00Z")))
            .collect())
    }

    /// Lists the recordings that began on one of the [`Self::days`].
    pub(crate) async fn list_day(
        &self,
        day: Timestamp,
    ) -> Result<BTreeMap<RecordingId, Segments>, StorageError> {
        let time = day.to_rfc3339();
        self.list_under(&time.split('T').next().unwrap_or_default().into())
            .await
    }

    pub async fn segments(&self, id: &RecordingId) -> Result<Option<Segments>, StorageError> {
        Ok(self.list_under(&id.key_prefix()).await?.remove(id))
    }

    async fn list_under(
        &self,
        prefix: &Key,
    ) -> Result<BTreeMap<RecordingId, Segments>, StorageError> {
        let mut objects = self.store.list(Some(prefix));
        let mut recordings = BTreeMap::<_, Segments>::new();
        while let Some(object) = wait_for(WAIT_SUBJECT, objects.try_next()).await? {
            if let Some((id, number)) = parse_key(&object.location) {
                let segments = recordings.entry(id).or_default();
                segments.numbers.insert(number);
                segments.modified = segments
                    .modified
                    .max(Timestamp::from_unix(object.last_modified.timestamp()));
            }
        }
        Ok(recordings)
    }
}

fn is_unsupported(error: &object_store::Error) -> bool {
    let status = find_cause::<RetryError>(error).and_then(RetryError::status);
    matches!(error, object_store::Error::NotImplemented { .. })
        || status.is_some_and(|status| [400, 501].contains(&status.as_u16()))
}

fn is_interrupted(error: &object_store::Error) -> bool {
    find_cause::<HttpError>(error).is_some_and(|error| {
        matches!(
            error.kind(),
            HttpErrorKind::Interrupted | HttpErrorKind::Timeout
        )
    })
}

fn find_cause<T: Error + 'static>(error: &object_store::Error) -> Option<&T> {
    std::iter::successors(error.source(), |&cause| cause.source())
        .find_map(|cause| cause.downcast_ref())
}

fn parse_key(key: &Key) -> Option<(RecordingId, u32)> {
    let mut parts = key.as_ref().split('/').skip(1);
    let id: RecordingId = parts.next()?.parse().ok()?;
    let number = parts.next()?.strip_suffix(".age")?.parse().ok()?;
    (id.segment_key(number) == *key).then_some((id, number))
}

/// Creates a client that takes its credentials from the environment or from the cloud's workload
/// identity.
fn bucket_client(url: &Url) -> Result<Box<dyn ObjectStore>, object_store::Error> {
    let retry = RetryConfig {
        backoff: BackoffConfig {
            max_backoff: Duration::from_secs(1),
            ..BackoffConfig::default()
        },
        max_retries: 5,
        retry_timeout: WRITE_TIMEOUT,
    };

    let mut options: Vec<_> = url.query_pairs().collect();
    if let Some((_, endpoint)) = url.query_pairs().find(|(name, _)| name == "endpoint") {
        options.push((
            "allow_http".into(),
            endpoint.starts_with("http:").to_string().into(),
        ));
        // Also set the S3-specific option, because the environment variable `AWS_ENDPOINT_URL_S3`
        // would otherwise override `endpoint`.
        options.extend((url.scheme() == "s3").then(|| ("aws_endpoint_url_s3".into(), endpoint)));
    }

    // The builders have the same methods, but no common trait.
    macro_rules! build {
        ($builder:ty) => {{
            let mut builder = <$builder>::from_env()
                .with_url(url.as_str())
                .with_retry(retry);
            for (name, value) in options {
                builder = builder.with_config(name.parse()?, value);
            }
            Ok(Box::new(builder.build()?))
        }};
    }

    match url.scheme() {
        "s3" => build!(AmazonS3Builder),
        "gs" => build!(GoogleCloudStorageBuilder),
        _ => build!(MicrosoftAzureBuilder),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_directories_and_buckets_without_credentials() {
        for text in ["recordings", "/var/a:b", "./a:b"] {
            assert_eq!(text.parse(), Ok(Location::Directory(text.into())));
        }
        for text in [
            "s3://shells/prod?region=eu-west-1&endpoint=http://127.0.0.1:8333",
            "gs://shells",
            "az://shells/prod?account_name=audit",
        ] {
            assert!(matches!(text.parse(), Ok(Location::Bucket(_))), "{text}");
        }
        for (text, reason) in [
            ("", "expected a directory"),
            ("s3:shells", "expected a directory"),
            ("s3:///prod", "expected a directory"),
            ("https://shells.example.com", "expected a directory"),
            ("s3://key:hunter2@shells", "contains credentials"),
            (
                "s3://shells?secret_access_key=hunter2",
                "contains credentials",
            ),
            ("s3://shells?endpoint=minio:9000", "an https or http URL"),
            ("gs://shells?region=eu", "unsupported parameter"),
        ] {
            let error = text.parse::<Location>().unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn rejects_path_traversal_in_id() {
        let id = RecordingId::new(Timestamp::from_unix(0));
        assert_eq!(parse_key(&id.segment_key(7)), Some((id.clone(), 7)));
        assert_eq!(
            parse_key(&format!("1999-01-01/{id}/00000007.age").into()),
            None
        );
        for text in [
            "",
            "../../etc",
            "1970-01-01T000000Z-../../../../",
            "1970-01-01Tff0000Z-000000000000",
            "1970-01-0éT00000Z-000000000000",
        ] {
            assert!(text.parse::<RecordingId>().is_err(), "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn limits_hung_writes_to_a_directory() {
        use object_store::memory::InMemory;
        use object_store::throttle::{ThrottleConfig, ThrottledStore};

        let write_delay = Duration::from_secs(3600);
        let config = ThrottleConfig {
            wait_put_per_call: write_delay,
            ..ThrottleConfig::default()
        };
        let storage =
            Storage::for_directory(Arc::new(ThrottledStore::new(InMemory::new(), config)));
        let id = RecordingId::new(Timestamp::from_unix(0));
        for number in 0..100 {
            let result = storage.write(&id, number, "data".into()).await;
            assert!(matches!(result, Err(StorageError::Timeout)));
        }
        tokio::time::sleep(2 * write_delay).await;
        let stored = storage.segments(&id).await.unwrap().unwrap();
        assert_eq!(stored.numbers.len(), MAX_CONCURRENT_FILE_WRITES);
    }
}
