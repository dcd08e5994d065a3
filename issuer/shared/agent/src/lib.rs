//! An SSH agent client (RFC 9987). An agent provides access to keys in smart cards, TPMs and HSMs
//! without a vendor library. Gatepass uses an agent's ECDSA keys to sign proof-of-possession JWTs
//! and certificates.
//!
//! An agent blocks all clients while it waits for user input, so callers must set a timeout.
//!
//! This crate may depend on `tokio`, `gatepass-algorithm`, and libraries for encoding and
//! cryptography.

use std::io;
use std::path::Path;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64_NOPAD;
use gatepass_algorithm::KeyAlgorithm;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The SSH agent protocol's message numbers for each operation, as (request, response).
const LIST: (u8, u8) = (11, 12);
const SIGN: (u8, u8) = (13, 14);
/// Maximum response size in bytes, as in OpenSSH.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;
/// Pause between attempts to connect to a busy agent.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// SSH agent errors. Each message completes a sentence that the caller starts, such as "the SSH
/// agent at PATH …".
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot be reached: {0}")]
    Unreachable(#[from] io::Error),
    #[error("refused the request")]
    Refused,
    #[error("sent an invalid response")]
    Malformed,
    #[error("cannot be used with a key that is neither P-256 nor P-384")]
    UnsupportedKey,
}

#[derive(Debug)]
pub struct Key {
    /// The SHA-256 fingerprint, in the format of `ssh-add -l`.
    pub fingerprint: String,
    /// The key type, such as `ssh-rsa`. Not escaped for display.
    pub kind: String,
    /// The owner's label for the key. Not escaped for display.
    pub comment: String,
    /// The public key as an uncompressed P-256 or P-384 point, or `None` for other key types.
    pub point: Option<Vec<u8>>,
}

/// Lists the keys of the agent at this socket (a named pipe on Windows).
pub async fn keys(agent: &Path) -> Result<Vec<Key>, Error> {
    match call(agent, LIST, &[]).await {
        // yubikey-agent refuses to list keys while the YubiKey is unplugged.
        Err(Error::Refused) => Ok(Vec::new()),
        response => read_keys(&response?).ok_or(Error::Malformed),
    }
}

/// Asks the agent for an ECDSA signature by the key whose public key is `point`. Returns r and s,
/// each padded to [`KeyAlgorithm::scalar_len`].
pub async fn sign(agent: &Path, point: &[u8], message: &[u8]) -> Result<Vec<u8>, Error> {
    let algorithm = KeyAlgorithm::of_point(point).ok_or(Error::UnsupportedKey)?;
    let no_flags = [0; 4];
    let request = [
        &encode_strings(&[&encode_key(algorithm, point), message])[..],
        &no_flags,
    ]
    .concat();
    read_signature(algorithm, &call(agent, SIGN, &request).await?).ok_or(Error::Malformed)
}

/// The fingerprint of a key, or `None` if `point` is not that of a [`Key`].
pub fn fingerprint(point: &[u8]) -> Option<String> {
    let algorithm = KeyAlgorithm::of_point(point)?;
    Some(fingerprint_of(&encode_key(algorithm, point)))
}

/// The key type and the curve's identifier (RFC 5656 section 6).
fn ssh_names(algorithm: KeyAlgorithm) -> (&'static [u8], &'static [u8]) {
    match algorithm {
        KeyAlgorithm::EcdsaP256 => (b"ecdsa-sha2-nistp256", b"nistp256"),
        KeyAlgorithm::EcdsaP384 => (b"ecdsa-sha2-nistp384", b"nistp384"),
    }
}

fn encode_key(algorithm: KeyAlgorithm, point: &[u8]) -> Vec<u8> {
    let (kind, curve) = ssh_names(algorithm);
    encode_strings(&[kind, curve, point])
}

fn fingerprint_of(key: &[u8]) -> String {
    format!(
        "SHA256:{}",
        BASE64_NOPAD.encode(digest(&SHA256, key).as_ref())
    )
}

/// Connects to the agent, and retries while it is busy. The retries are unlimited, so the caller
/// must set a timeout.
async fn connect(agent: &Path) -> io::Result<impl AsyncRead + AsyncWrite + Unpin> {
    loop {
        #[cfg(unix)]
        let connected = tokio::net::UnixStream::connect(agent).await;
        #[cfg(windows)]
        let connected = tokio::net::windows::named_pipe::ClientOptions::new().open(agent);
        match connected {
            Err(error) if is_busy(&error) => tokio::time::sleep(RETRY_INTERVAL).await,
            connected => return connected,
        }
    }
}

/// Whether all instances of a named pipe are in use, or the backlog of a socket is full.
fn is_busy(error: &io::Error) -> bool {
    const ERROR_PIPE_BUSY: i32 = 231;
    error.kind() == io::ErrorKind::WouldBlock
        || (cfg!(windows) && error.raw_os_error() == Some(ERROR_PIPE_BUSY))
}

async fn call(
    agent: &Path,
    (request_type, expected_type): (u8, u8),
    content: &[u8],
) -> Result<Vec<u8>, Error> {
    let mut agent = connect(agent).await?;
    agent
        .write_all(&encode_strings(&[&[&[request_type], content].concat()]))
        .await?;
    let length = agent.read_u32().await? as usize;
    if !(1..=MAX_RESPONSE_BYTES).contains(&length) {
        return Err(Error::Malformed);
    }
    let response_type = agent.read_u8().await?;
    let mut response = vec![0; length - 1];
    agent.read_exact(&mut response).await?;
    (response_type == expected_type)
        .then_some(response)
        .ok_or(Error::Refused)
}

fn read_keys(response: &[u8]) -> Option<Vec<Key>> {
    let mut rest = response.get(4..)?;
    let mut keys = Vec::new();
    while !rest.is_empty() {
        let mut key = read_string(&mut rest)?;
        let comment = read_string(&mut rest)?;
        let fingerprint = fingerprint_of(key);
        let kind = read_string(&mut key)?;
        let point = read_point(kind, key).map(Vec::from);
        let [kind, comment] =
            [kind, comment].map(|text| String::from_utf8_lossy(text).into_owned());
        keys.push(Key {
            fingerprint,
            kind,
            comment,
            point,
        });
    }
    Some(keys)
}

/// Reads the fields that follow the key type. Returns `None` for an unsupported key.
fn read_point<'a>(kind: &[u8], mut fields: &'a [u8]) -> Option<&'a [u8]> {
    let _curve = read_string(&mut fields)?;
    let point = read_string(&mut fields)?;
    let (expected_kind, _) = ssh_names(KeyAlgorithm::of_point(point)?);
    (kind == expected_kind).then_some(point)
}

fn read_signature(algorithm: KeyAlgorithm, mut response: &[u8]) -> Option<Vec<u8>> {
    let (expected_kind, _) = ssh_names(algorithm);
    let mut signature = read_string(&mut response)?;
    read_string(&mut signature).filter(|kind| *kind == expected_kind)?;

    let mut mpints = read_string(&mut signature)?;
    let length = algorithm.scalar_len();
    let mut scalars = vec![0; 2 * length];
    for half in scalars.chunks_mut(length) {
        // An mpint has minimal length, with a leading zero byte if its high bit is set.
        let mpint = read_string(&mut mpints)?;
        let mpint = mpint.strip_prefix(&[0]).unwrap_or(mpint);
        half[length.checked_sub(mpint.len())?..].copy_from_slice(mpint);
    }
    Some(scalars)
}

/// Encodes each part as a length-prefixed SSH string.
fn encode_strings(parts: &[&[u8]]) -> Vec<u8> {
    let length = |part: &[u8]| {
        u32::try_from(part.len())
            .expect("a message is far shorter than 4 GiB")
            .to_be_bytes()
    };
    parts
        .iter()
        .flat_map(|part| [&length(part), *part].concat())
        .collect()
}

/// Consumes one length-prefixed SSH string.
fn read_string<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = input.split_first_chunk()?;
    *input = rest;
    input.split_off(..u32::from_be_bytes(*length) as usize)
}

#[cfg(test)]
mod tests {
    use KeyAlgorithm::{EcdsaP256, EcdsaP384};

    use super::*;

    fn signature(algorithm: KeyAlgorithm, r: &[u8], s: &[u8]) -> Vec<u8> {
        let (kind, _) = ssh_names(algorithm);
        encode_strings(&[&encode_strings(&[kind, &encode_strings(&[r, s])])])
    }

    /// Responds to a list request with SSH_AGENT_FAILURE.
    async fn refuse(mut client: impl AsyncRead + AsyncWrite + Unpin) {
        client.read_exact(&mut [0; 5]).await.unwrap();
        client.write_all(&encode_strings(&[&[5]])).await.unwrap();
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn treats_a_refused_list_as_empty() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent");
        let listener = tokio::net::UnixListener::bind(&path).unwrap();
        let agent = async { refuse(listener.accept().await.unwrap().0).await };
        assert!(tokio::join!(keys(&path), agent).0.unwrap().is_empty());
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn waits_for_a_busy_socket() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent");
        let socket = tokio::net::UnixSocket::new_stream().unwrap();
        socket.bind(&path).unwrap();
        let listener = socket.listen(0).unwrap();
        let _fills_the_backlog = connect(&path).await.unwrap();
        let agent = async {
            listener.accept().await.unwrap();
            refuse(listener.accept().await.unwrap().0).await;
        };
        tokio::join!(biased; async { keys(&path).await.unwrap() }, agent);
    }

    #[cfg(windows)]
    #[tokio::test]
    async fn waits_for_a_busy_pipe() {
        use tokio::net::windows::named_pipe::ServerOptions;
        let path = format!(r"\\.\pipe\gatepass-test-{}", std::process::id());
        let _first = ServerOptions::new().create(&path).unwrap();
        let _takes_the_first = connect(path.as_ref()).await.unwrap();
        let agent = async {
            let second = ServerOptions::new().create(&path).unwrap();
            second.connect().await.unwrap();
            refuse(second).await;
        };
        tokio::join!(biased; async { keys(path.as_ref()).await.unwrap() }, agent);
    }

    #[test]
    fn normalizes_signature_scalars_to_the_length_of_the_curve() {
        for (algorithm, length) in [(EcdsaP256, 32), (EcdsaP384, 48)] {
            let read = |r: &[u8], s: &[u8]| read_signature(algorithm, &signature(algorithm, r, s));
            let (high, short) = (vec![255; length], vec![7; length - 1]);

            let scalars = read(&[&[0][..], &high].concat(), &short).unwrap();
            assert_eq!(scalars, [&high[..], &[0], &short].concat());
            assert_eq!(read(&vec![1; length + 1], &short), None);
        }
    }

    #[test]
    fn rejects_signature_of_another_algorithm() {
        let response = signature(EcdsaP256, &[1; 32], &[2; 32]);
        assert_eq!(read_signature(EcdsaP384, &response), None);
    }

    #[test]
    fn supports_a_key_only_if_its_type_matches_its_point() {
        for (kind, length, is_supported) in [
            ("ecdsa-sha2-nistp384", 97, true),
            ("ecdsa-sha2-nistp384", 65, false),
            ("ecdsa-sha2-nistp521", 133, false),
            ("sk-ecdsa-sha2-nistp256@openssh.com", 65, false),
        ] {
            let fields = encode_strings(&[b"curve", &vec![4; length]]);
            let point = read_point(kind.as_bytes(), &fields);
            assert_eq!(point.is_some(), is_supported, "{kind}, {length}");
        }
    }

    #[test]
    fn rejects_truncated_response() {
        let sign_response = signature(EcdsaP256, &[1; 32], &[2; 32]);
        assert!(
            (0..sign_response.len())
                .all(|end| read_signature(EcdsaP256, &sign_response[..end]).is_none())
        );
        let list_response = [
            &[0, 0, 0, 1],
            &encode_strings(&[&encode_key(EcdsaP256, &[4; 65]), b"card"])[..],
        ]
        .concat();
        assert_eq!(
            read_keys(&list_response).unwrap()[0].point,
            Some(vec![4; 65])
        );
        assert!((5..list_response.len()).all(|end| read_keys(&list_response[..end]).is_none()));
    }
}
