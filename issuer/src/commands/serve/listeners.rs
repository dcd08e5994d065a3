//! Binds a replica's ports.

use std::net::{Ipv4Addr, SocketAddr};

use rustix::io::Errno;
use tokio::net::TcpListener;

use crate::commands::{CommandError, io_error};
use crate::config::Configuration;

pub(super) struct Listeners {
    pub(super) clients: TcpListener,
    pub(super) health: TcpListener,
    pub(super) webhooks: Option<TcpListener>,
}

impl Listeners {
    pub(super) async fn bind(configuration: &Configuration) -> Result<Self, CommandError> {
        let listen = &configuration.listen;
        let (clients, address) = bind("listen.address", listen.address).await?;
        let (health, health_address) = bind("listen.healthAddress", listen.health_address).await?;

        let mut webhooks = None;
        let mut webhooks_address = None;
        if let Some(section) = &configuration.webhooks {
            let (listener, address) = bind("webhooks.address", section.address).await?;
            (webhooks, webhooks_address) = (Some(listener), Some(tracing::field::display(address)));
        }

        let cluster = &configuration.cluster;
        tracing::info!(
            %address, health = %health_address, webhooks = webhooks_address, url = cluster.url, cluster = cluster.id,
            identity_providers = configuration.authentication.jwt.len(), version = env!("CARGO_PKG_VERSION"), "listening"
        );

        Ok(Self {
            clients,
            health,
            webhooks,
        })
    }
}

/// Binds a listener and returns its actual address, because port 0 selects any free port.
async fn bind(key: &str, address: SocketAddr) -> Result<(TcpListener, SocketAddr), CommandError> {
    let attempt = async {
        let listener = match TcpListener::bind(address).await {
            // Fall back to the IPv4 wildcard address on hosts without IPv6.
            Err(error)
                if error.raw_os_error() == Some(Errno::AFNOSUPPORT.raw_os_error())
                    && address.ip().is_unspecified() =>
            {
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await?
            }
            result => result?,
        };
        let address = listener.local_addr()?;
        Ok((listener, address))
    };
    attempt
        .await
        .map_err(io_error(format!("cannot listen on {key} {address}")))
}
