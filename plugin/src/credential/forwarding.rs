//! Forwards the user's session to a shell on a remote host, much like SSH agent forwarding.
//!
//! The client, which is the `ssh` command, listens on a Unix socket, and OpenSSH forwards a
//! socket on the remote host to it. When kubectl on the host needs a credential, the plugin there
//! ([`host`]) sends a CSR through the socket, and the client requests a certificate for it from the
//! issuer. The credential's key therefore stays on the host, while the session key and the identity
//! provider's tokens stay on the client.

pub mod error;
pub mod host;

use gatepass_api::gateway::Issued;
pub use host::request_credential;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{
    self, AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
};

pub const VERSION: u8 = 1;

const MAX_MESSAGE_BYTES: u64 = 1024 * 1024;

/// A request from the host. Each connection carries one request.
#[derive(Serialize, Deserialize)]
pub struct HostRequest {
    pub version: u8,
    /// URL of the cluster's issuer.
    pub issuer: String,
    /// The profile, which selects one of the user's accounts.
    pub profile: String,
    /// Certificate signing request, PEM.
    pub csr: String,
    /// Whether to fail instead of starting a login.
    pub without_login: bool,
}

/// The client's reply. The first reply is always `Wait` and is sent immediately.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ClientReply {
    /// Another reply follows. The optional string is an instruction for the user, such as to
    /// confirm a prompt on the local machine.
    Wait(Option<String>),
    Issued(Box<Issued>),
    /// The error message, with its hint.
    Refused(String),
}

/// Sends a message as a line of JSON.
pub async fn send(
    writer: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    writer.write_all(&line).await
}

pub async fn receive<T: DeserializeOwned>(
    reader: &mut (impl AsyncBufRead + Unpin),
) -> io::Result<T> {
    let mut line = Vec::new();
    reader
        .take(MAX_MESSAGE_BYTES)
        .read_until(b'\n', &mut line)
        .await?;
    Ok(serde_json::from_slice(&line)?)
}
