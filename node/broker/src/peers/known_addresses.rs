//! The addresses at which a node expects its peers. A process there takes precedence over one with the same id
//! elsewhere, which may run on a copied disk.

use highwater_core::ids::BrokerId;
use highwater_core::quorum::AddressListing;
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{PeerAddress, PeerIdentity};
use std::net::IpAddr;

/// The peers' addresses in a node's settings and metadata.
#[derive(Default)]
pub(crate) struct KnownAddresses {
    /// The addresses from the static configuration.
    pub(crate) configured: SortedMap<BrokerId, PeerAddress>,
    /// The addresses from the metadata.
    pub(crate) recorded: SortedMap<BrokerId, PeerAddress>,
    /// The addresses in the voter set. After a move, the voter set changes before the broker registers again, and takes
    /// effect before it is committed.
    pub(crate) of_voters: SortedMap<BrokerId, PeerAddress>,
    /// The configured addresses of controllers whose ids are unknown.
    pub(crate) bootstrap_servers: Vec<PeerAddress>,
    /// The last process of each peer that has responded at one of these addresses. It may announce another one, as when
    /// the settings have a host name for it.
    pub(crate) reached: SortedMap<BrokerId, PeerIdentity>,
}

impl KnownAddresses {
    pub(super) fn of_peer(&self, peer: BrokerId) -> impl Iterator<Item = &PeerAddress> {
        self.configured.get(&peer).into_iter().chain(self.recorded.get(&peer))
    }

    /// Records that this node has dialed `address`, and that the process `peer` has responded.
    pub(super) fn record_dial(&mut self, peer: &PeerIdentity, address: &PeerAddress) {
        if self.lists(peer.id, address) {
            self.reached.insert(peer.id, *peer);
        }
    }

    /// Classifies the process `peer`. One that has announced no address has only been dialed by this node.
    pub(super) fn listing(&self, peer: &PeerIdentity, announced: Option<&PeerAddress>) -> AddressListing {
        let was_reached = self.reached.get(&peer.id) == Some(peer);
        if was_reached || announced.is_none_or(|address| self.lists(peer.id, address)) {
            AddressListing::Listed
        } else if self.bootstrap_servers.iter().any(|server| server.host.parse::<IpAddr>().is_err()) {
            AddressListing::Unknown
        } else {
            AddressListing::Unlisted
        }
    }

    fn lists(&self, peer: BrokerId, address: &PeerAddress) -> bool {
        let of_peer = self.of_peer(peer).chain(self.of_voters.get(&peer));
        of_peer.chain(&self.bootstrap_servers).any(|listed| listed == address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(host: &str) -> PeerAddress {
        PeerAddress { host: host.to_owned(), port: 9093 }
    }

    #[test]
    fn a_voter_is_listed_at_its_new_address_before_it_registers_again() {
        let voter = PeerIdentity { id: BrokerId(1), incarnation: [1; 16], directory_id: [1; 16] };
        let mut known = KnownAddresses::default();
        known.recorded.insert(voter.id, address("old"));
        assert_eq!(known.listing(&voter, Some(&address("new"))), AddressListing::Unlisted);
        known.of_voters.insert(voter.id, address("new"));
        assert_eq!(known.listing(&voter, Some(&address("new"))), AddressListing::Listed);
    }

    #[test]
    fn a_process_is_listed_if_it_has_responded_at_a_listed_name() {
        let original = PeerIdentity { id: BrokerId(1), incarnation: [1; 16], directory_id: [1; 16] };
        let copy = PeerIdentity { incarnation: [2; 16], ..original };
        let announced = address("10.0.0.7");
        let mut known = KnownAddresses::default();
        known.configured.insert(original.id, address("node-1"));
        known.record_dial(&original, &address("node-1"));
        known.record_dial(&copy, &announced);
        assert_eq!(known.listing(&original, Some(&announced)), AddressListing::Listed);
        assert_eq!(known.listing(&copy, Some(&announced)), AddressListing::Unlisted);

        known.bootstrap_servers.push(address("10.0.0.1"));
        assert_eq!(known.listing(&copy, Some(&announced)), AddressListing::Unlisted);
        known.bootstrap_servers.push(address("controllers"));
        assert_eq!(known.listing(&copy, Some(&announced)), AddressListing::Unknown);
    }
}
