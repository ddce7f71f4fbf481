//! Creates a node's peer transport over a network of real or simulated sockets.

use super::{OpenPeers, PeersSetup};
use highwater_client::Dial;
use highwater_net_tcp::Listen;
use highwater_net_tcp::peer::{PeerOptions, TcpPeers, TcpPeersConfig};

/// Returns a function that starts a peer transport. The transport accepts connections on `listener`, and opens
/// connections with `dial`.
pub fn over<D: Dial, L: Listen>(dial: D, listener: L) -> OpenPeers {
    over_with(dial, listener, PeerOptions::default())
}

/// Like [`over`], but with the limits and timeouts in `options`.
pub fn over_with<D: Dial, L: Listen>(dial: D, listener: L, options: PeerOptions) -> OpenPeers {
    Box::new(move |setup: PeersSetup| {
        let PeersSetup { local, control, bulk, seed, handler, counters } = setup;
        let config = TcpPeersConfig { local, handler, control, bulk, seed, options, counters };
        TcpPeers::start(config, dial, Some(listener))
    })
}
