//! The schema registry and REST ports of a test cluster. Each keeps its address for the cluster's lifetime,
//! forwards to any running node, and uses the cluster's TLS and credentials.
//!
//! HTTP requests bypass the proxies, so faults neither hit nor count them.

use crate::access::{Access, ClientStream, TlsAcceptor};
use crate::nodes::ClientRole;
use crate::nodes::gateway::Connections;
use crate::world::listen;
use crate::{Error, World};
use highwater_broker::config::{HTTP_LISTENER, HttpAccess, SCHEMAS_LISTENER};
use highwater_broker::security::HttpClient;
use highwater_core::sorted::SortedMap;
use highwater_http::{AccessPolicy, RegistryPort};
use highwater_net_tcp::ACCEPT_BACKOFF;
use parking_lot::Mutex;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::net::TcpListener;

/// Takes over a connection whose handshake is done.
type ConnectionHandler = Arc<dyn Fn(Box<dyn ClientStream>, HttpClient) + Send + Sync>;

/// Opens the schema registry's port on the current runtime, and returns its URL.
pub(crate) async fn open_registry(world: World, access: Access) -> Result<String, Error> {
    let find = move || {
        let running = world.shared.reachable().into_iter().next()?;
        Some((running.node.schemas().clone(), running.host))
    };
    let port = RegistryPort::new(Box::new(find), access_policy(SCHEMAS_LISTENER, &access));
    open(
        access.tls,
        Arc::new(move |stream, client| drop(tokio::spawn(port.clone().serve_connection(stream, client)))),
    )
    .await
}

/// Opens the REST port, and returns its URL. As behind a load balancer, a connection stays with one node, and
/// closes when that node dies.
pub(crate) async fn open_records(world: World, access: Access) -> Result<String, Error> {
    let policy = access_policy(HTTP_LISTENER, &access);
    let has_tls = access.tls.is_some();
    let gateways = Mutex::new(SortedMap::<i32, Connections>::new());
    let handler = move |stream, client| {
        let mut gateways = gateways.lock();
        gateways.retain(|_, connections| !connections.is_closed());
        let mut connected =
            world.shared.machines.iter().filter(|it| !world.shared.network.is_isolated(it.id));
        let Some(machine) = connected.find(|it| it.running().is_some()) else { return };
        let connections =
            gateways.entry(machine.id).or_insert_with(|| machine.start_gateway(policy.clone(), has_tls));
        // If the node has just died, the connection closes.
        let _ = connections.send((stream, client));
    };
    open(access.tls, Arc::new(handler)).await
}

fn access_policy(port: &'static str, access: &Access) -> AccessPolicy {
    let access = HttpAccess {
        port,
        needs_login: access.login.is_some(),
        listeners: vec![ClientRole::Default.listener().to_owned()],
        ..HttpAccess::default()
    };
    AccessPolicy { access, is_local: true }
}

async fn open(tls: Option<TlsAcceptor>, handler: ConnectionHandler) -> Result<String, Error> {
    let (listener, address) = listen(Ipv4Addr::LOCALHOST.into(), 0).await?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    tokio::spawn(serve(listener, tls, handler));
    Ok(format!("{scheme}://{address}"))
}

async fn serve(listener: TcpListener, tls: Option<TlsAcceptor>, handler: ConnectionHandler) {
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let handler = handler.clone();
        let tls = tls.clone();
        tokio::spawn(async move {
            stream.set_nodelay(true)?;
            let stream: Box<dyn ClientStream> = match tls {
                Some(TlsAcceptor(accept)) => accept(stream).await?,
                None => Box::new(stream),
            };
            handler(stream, HttpClient { host: peer.ip(), certificate_user: None });
            std::io::Result::Ok(())
        });
    }
}
