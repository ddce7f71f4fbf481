//! The way of the cluster's own clients, such as the page: past the proxies, with no TLS, login, trouble or timeline.

use super::network::{Network, Port};
use highwater_net_tcp::ACCEPT_BACKOFF;
use std::sync::Arc;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

/// Joins each connection to the node's direct listener. A cut silences these connections, too.
pub(crate) async fn serve(listener: TcpListener, network: Arc<Network>, node: i32) {
    loop {
        // The proxy beside this listener tells of a lack of file descriptors.
        let Ok((client, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let network = network.clone();
        tokio::spawn(async move { network.carry(&[node], relay(client, &network, node)).await });
    }
}

async fn relay(mut client: TcpStream, network: &Network, node: i32) -> Option<()> {
    client.set_nodelay(true).ok()?;
    let mut broker = network.connect(Port::Direct(node))?;
    copy_bidirectional(&mut client, &mut broker).await.ok().map(drop)
}
