//! The schema registry of a test cluster: one HTTP address for the cluster's whole life, in front of whichever node runs.
//!
//! Its requests pass no proxy, so they meet no trouble and change no seed's choices.

use crate::access::{Access, TlsAcceptor};
use crate::nodes::LISTENER;
use crate::world::listen;
use crate::{Error, World};
use highwater_broker::config::{HttpAccess, SCHEMAS_LISTENER};
use highwater_broker::security::HttpClient;
use highwater_http::{Entry, RegistryPort};
use highwater_net_tcp::ACCEPT_BACKOFF;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::net::TcpListener;

/// Opens the port on the current runtime, and returns its URL. It has the cluster's TLS and its login.
pub(crate) async fn open(world: World, access: Access) -> Result<String, Error> {
    let (listener, address) = listen(Ipv4Addr::LOCALHOST.into(), 0).await?;
    let find = move || {
        let running = world.shared.reachable().into_iter().next()?;
        Some((running.node.schemas().clone(), running.host))
    };
    let entry = Entry {
        access: HttpAccess {
            port: SCHEMAS_LISTENER,
            needs_login: access.login.is_some(),
            listeners: vec![LISTENER.to_owned()],
            trusts_as: None,
        },
        is_local: true,
    };
    let scheme = if access.tls.is_some() { "https" } else { "http" };
    tokio::spawn(serve(listener, RegistryPort::new(Box::new(find), entry), access.tls));
    Ok(format!("{scheme}://{address}"))
}

async fn serve(listener: TcpListener, port: Arc<RegistryPort>, tls: Option<TlsAcceptor>) {
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let (port, tls, client) =
            (port.clone(), tls.clone(), HttpClient { host: peer.ip(), certified: None });
        tokio::spawn(async move {
            stream.set_nodelay(true)?;
            match tls {
                Some(TlsAcceptor(accept)) => port.attend(accept(stream).await?, client).await,
                None => port.attend(stream, client).await,
            }
            std::io::Result::Ok(())
        });
    }
}
