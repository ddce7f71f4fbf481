//! One address for the web UI of a local cluster, which keeps working when a node is killed or paused.
//!
//! The forwarder copies bytes, so the node still checks each request's headers. It stays with one node for as long as
//! that node responds, because each node has its own sessions and history.

use super::layout::Layout;
use super::process::NodeProcess;
use super::view;
use highwater_admin::page::Caller;
use highwater_operations::CliError;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncWriteExt, copy, copy_bidirectional, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How often the forwarder checks its node while connections are open.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Further connections wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 100;

/// Starts the forwarder and returns its URL. Returns the first node's URL instead if the user has configured the admin
/// port, or if the forwarder's port is in use.
pub(super) async fn start(layout: &Layout) -> Result<Option<String>, CliError> {
    let node_url = layout.ids().find_map(|id| NodeProcess::of(layout, id).page());
    if !layout.has_custom_admin_port()?
        && node_url.as_deref().and_then(socket_address).is_some()
        && let Some(port) = layout.shared_web_ui_port()
        && let Ok(listener) = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await
    {
        tokio::spawn(serve(listener, layout.clone()));
        return Ok(Some(format!("http://{}:{port}/", Ipv4Addr::LOCALHOST)));
    }
    Ok(node_url)
}

fn socket_address(url: &str) -> Option<SocketAddr> {
    url.strip_prefix("http://")?.trim_end_matches('/').parse().ok()
}

async fn serve(listener: TcpListener, layout: Layout) {
    let mut current_node = 1;
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => Some(accepted),
            () = sleep(CHECK_INTERVAL), if !connections.is_empty() => None,
        };
        if let Some(node) = responsive_node(&layout, current_node).await
            && node != current_node
        {
            // A paused node does not close its connections, so browsers would keep waiting on them.
            connections.abort_all();
            current_node = node;
        }
        let target = NodeProcess::of(&layout, current_node).page().as_deref().and_then(socket_address);
        match (accepted, target) {
            (Some(Ok((client, _))), Some(target)) => drop(connections.spawn(forward(client, target))),
            // The process may have run out of file descriptors.
            (Some(Err(_)), _) => sleep(CHECK_INTERVAL).await,
            _ => {}
        }
    }
}

/// Returns `preferred` if it responds, and otherwise the first other node that does.
async fn responsive_node(layout: &Layout, preferred: u16) -> Option<u16> {
    for id in std::iter::once(preferred).chain(layout.ids().filter(|id| *id != preferred)) {
        if NodeProcess::of(layout, id).is_ready() && view::metadata(layout, id, Some(&[])).await.is_ok() {
            return Some(id);
        }
    }
    None
}

async fn forward(mut client: TcpStream, target: SocketAddr) -> io::Result<()> {
    // The node takes a service account for a proxy, but it sees only this process's account.
    if Caller::new(client.peer_addr()?, None).service_account(client.local_addr()?.port()).await.is_some() {
        let response = format!(
            "HTTP/1.1 403 Forbidden\r\nConnection: close\r\n\r\nServices must use a node's own port, such as {target}.\n"
        );
        client.write_all(response.as_bytes()).await?;
        client.shutdown().await?;
        // Closing a socket with an unread request would reset the connection and discard the response.
        return timeout(CHECK_INTERVAL, copy(&mut client, &mut sink())).await?.map(drop);
    }
    let mut node = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    copy_bidirectional(&mut client, &mut node).await.map(drop)
}
