//! The host side: obtains a credential from the SSH client, which is the machine that the user
//! connected from and that has the session.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;
use std::{fs, io};

use gatepass_api::gateway::Issued;
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::credential::{Credential, Origin};
use gatepass_client::auth::forwarded_sockets::{self, SOCKET_DIR, client_id};
use gatepass_client::auth::{cache, exchange, login};
use gatepass_client::error::Error;
use gatepass_client::os::platform::process_ancestry;
use gatepass_client::store::lock::LockKind;
use gatepass_client::text::escape;
use rustix::process::geteuid;
use tokio::io::BufReader;
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::error::SshError;
use super::{ClientReply, HostRequest, VERSION, receive, send};

/// Timeout for the first reply. A suspended client must not block kubectl for long.
const FIRST_REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for the certificate before printing a progress message.
const PROGRESS_DELAY: Duration = Duration::from_secs(2);

/// Requests a credential from the SSH client. `cached` is the stored credential, if it is still
/// valid. If no client provides a new credential, returns `cached` if it also came from an SSH
/// client, and `None` otherwise. Instead of returning `None`, fails if a client refused the request
/// and the user has no session on this host.
pub async fn request_credential(
    ctx: &AuthContext<'_>,
    cached: Option<&Credential>,
) -> Result<Option<Credential>, Error> {
    request_credential_in(Path::new(SOCKET_DIR), ctx, cached).await
}

pub async fn request_credential_in(
    dir: &Path,
    ctx: &AuthContext<'_>,
    cached: Option<&Credential>,
) -> Result<Option<Credential>, Error> {
    // A forwarded credential cannot be renewed after the client disconnects, so keep using it until
    // it expires.
    let fallback = cached.filter(|cached| cached.is_forwarded()).cloned();
    let sockets = sockets(dir, ctx);
    if sockets.is_empty() {
        return Ok(fallback);
    }

    let wait_timeout = login::total_timeout(ctx.settings);
    let entry = ctx.credential_entry();
    let _issue_lock = ctx
        .locks()
        .acquire(&entry, LockKind::Issue, wait_timeout)
        .await?;

    // Another process may have obtained a credential while this one waited for the lock.
    if let Some(credential) = cache::load(ctx).fresh() {
        return Ok(Some(credential));
    }

    let (key, previous) = exchange::choose_key(ctx, Credential::is_forwarded)?;
    let request = HostRequest {
        version: VERSION,
        issuer: ctx.issuer.as_str().into(),
        profile: ctx.settings.profile.clone(),
        csr: key.csr()?,
        without_login: login::is_unwanted(ctx.settings),
    };

    let mut last_refusal = None;
    for client in connect(sockets).await? {
        match send_request(client.connection, &request, ctx, wait_timeout).await {
            Ok(Ok(issued)) => {
                let previous =
                    previous.filter(|previous| previous.session == issued.response.session);
                let origin = Origin::SshClient(&client_id(&client.socket));
                let credential = exchange::accept(ctx, issued, &key)?.with_origin(origin, previous);
                ctx.save_credential(&credential);

                // Record the profile so that `status` and `logout` find it. The login fingerprint
                // stays empty, because the user has not logged in on this host.
                let profile = ctx.settings.profile.clone();
                ctx.update_issuer(|trusted| {
                    trusted.shown.entry(profile).or_default();
                });
                return Ok(Some(credential));
            }
            Ok(Err(refusal)) => last_refusal = Some(refusal),
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::TimedOut | io::ErrorKind::InvalidData
                ) =>
            {
                if fallback.is_none() {
                    ctx.say(&format!(
                        "cannot get a credential from your local machine: no valid response \
                         ({error})"
                    ));
                }
            }
            // The socket is stale: `kubectl gatepass ssh` has exited, but a shared ssh connection
            // (ControlMaster) still forwards it.
            Err(_) => drop(fs::remove_file(client.socket)),
        }
    }

    // The user may have declined because they do not trust this host. Fail instead of starting
    // a login, which would give the host even more access.
    if let Some(reason) = last_refusal
        && fallback.is_none()
        && !has_session(ctx)
    {
        return Err(SshError::Refused(reason).into());
    }
    Ok(fallback)
}

/// Whether the user has also logged in on this host.
fn has_session(ctx: &AuthContext<'_>) -> bool {
    ctx.pinned()
        .is_ok_and(|ctx| matches!(ctx.session(), Ok(Some(_))))
}

/// The usable forwarded sockets, newest first. Deletes any socket that other users can open, and
/// prints a warning.
fn sockets(dir: &Path, ctx: &AuthContext<'_>) -> Vec<PathBuf> {
    let mut sockets = Vec::new();
    for (path, metadata) in forwarded_sockets::sockets(dir) {
        if metadata.mode() & 0o077 == 0 {
            sockets.push((metadata.ctime(), path));
            continue;
        }

        let removed = fs::remove_file(&path);
        ctx.say(&format!(
            "other users of this host could use your forwarded session, because sshd lets them \
             open {}; the socket was not used{}\n  next: ask the host's administrator to remove \
             StreamLocalBindMask from sshd_config, then connect again",
            escape::path(&path),
            removed.map_or("", |()| ", and was deleted"),
        ));
    }

    sockets.sort_by(|one, other| other.cmp(one));
    sockets.into_iter().map(|(_, path)| path).collect()
}

struct ClientConnection {
    socket: PathBuf,
    connection: UnixStream,
    /// The ID of the process that listens on the socket.
    listener_pid: Option<i32>,
}

/// Connects to each socket of the client from which this command was run; a client has one socket
/// per SSH connection. Skips the sockets of other clients, which may belong to other people who
/// share this account.
async fn connect(sockets: Vec<PathBuf>) -> Result<Vec<ClientConnection>, SshError> {
    let mut clients = Vec::new();
    for socket in sockets {
        let connected = UnixStream::connect(&socket).await;
        match connected.and_then(|connection| Ok((connection.peer_cred()?, connection))) {
            Ok((peer, connection)) if peer.uid() == geteuid().as_raw() => {
                clients.push(ClientConnection {
                    socket,
                    connection,
                    listener_pid: peer.pid(),
                })
            }
            // Remove a stale socket. sshd does not delete the sockets of closed connections, and
            // another user may be listening on the same path.
            _ => drop(fs::remove_file(socket)),
        }
    }

    let ids: BTreeSet<_> = clients
        .iter()
        .map(|client| client_id(&client.socket))
        .collect();
    if ids.len() > 1 {
        // Find the socket whose listener is an ancestor of this process. The sshd process that
        // listens on a connection's socket also started that connection's shell.
        let ancestry = process_ancestry();
        let ancestors: Vec<_> = ancestry.iter().skip(1).map(|(pid, _)| *pid).collect();
        let is_ancestor = |pid: i32| u32::try_from(pid).is_ok_and(|pid| ancestors.contains(&pid));
        let own_client = clients
            .iter()
            .find(|client| client.listener_pid.is_some_and(is_ancestor))
            .ok_or(SshError::AmbiguousClient)?;

        let own_id = client_id(&own_client.socket);
        clients.retain(|client| client_id(&client.socket) == own_id);
    }

    Ok(clients)
}

/// Returns the issuer's response, or the client's reason for refusing.
async fn send_request(
    client: UnixStream,
    request: &HostRequest,
    ctx: &AuthContext<'_>,
    wait_timeout: Duration,
) -> io::Result<Result<Issued, String>> {
    let first_exchange = async {
        let mut client = BufReader::new(client);
        send(&mut client, request).await?;
        let reply = receive(&mut client).await?;
        Ok::<_, io::Error>((client, reply))
    };
    let (mut client, mut reply) = timeout(FIRST_REPLY_TIMEOUT, first_exchange).await??;

    loop {
        match reply {
            ClientReply::Issued(issued) => return Ok(Ok(*issued)),
            ClientReply::Refused(reason) => return Ok(Err(reason)),
            ClientReply::Wait(instruction) => {
                let mut next_reply =
                    pin!(timeout(wait_timeout, receive::<ClientReply>(&mut client)));
                if let Some(instruction) = instruction {
                    ctx.prompt(&instruction);
                } else if let Ok(quick_reply) = timeout(PROGRESS_DELAY, &mut next_reply).await {
                    reply = quick_reply??;
                    continue;
                } else {
                    ctx.say("waiting for your local machine");
                }
                reply = next_reply.await??;
            }
        }
    }
}
