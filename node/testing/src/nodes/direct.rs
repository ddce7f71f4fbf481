//! The listener for the cluster's internal clients, such as the web UI. It bypasses the proxies, so it has no TLS,
//! authentication, faults or timeline.

use super::network::{Network, Port};
use highwater_net_tcp::ACCEPT_BACKOFF;
use std::sync::Arc;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

/// Forwards each connection to the node's direct listener. Isolating the node also stalls these connections.
pub(crate) async fn serve(listener: TcpListener, network: Arc<Network>, node: i32) {
    loop {
        // The node's proxy already reports a shortage of file descriptors.
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let network = network.clone();
        tokio::spawn(
            async move { network.run_while_connected(&[node], relay(client, &network, node)).await },
        );
    }
}

async fn relay(mut client: TcpStream, network: &Network, node: i32) -> Option<()> {
    client.set_nodelay(true).ok()?;
    let mut broker = network.connect(Port::Direct(node))?;
    copy_bidirectional(&mut client, &mut broker).await.ok().map(drop)
}
