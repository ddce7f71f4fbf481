//! Bootstrap discovery: identifies the node at an address that is configured without a node id
//! (`controller.quorum.bootstrap.servers`).
//!
//! The discovery hello is addressed to the wildcard id [`WHOEVER`]. The remote node rejects it, and the
//! rejection carries that node's id and the addresses of the peers that it knows. The transport then dials all
//! of these nodes as ordinary peers, because the quorum leader may not be among the configured addresses.

use super::Shared;
use super::call::{CallError, Called};
use highwater_client::Dial;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{Class, HandshakeRefusal, HelloAnswer, PeerAddress, WHOEVER};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The reason why discovery could not identify the node at a bootstrap address.
#[derive(Debug)]
enum FindError {
    Call(CallError),
    Refused(HandshakeRefusal),
    /// The remote node accepted the wildcard hello, although it should have rejected the hello with its own id.
    Nameless,
}

impl fmt::Display for FindError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call(error) => error.fmt(f),
            Self::Refused(refusal) => refusal.fmt(f),
            Self::Nameless => f.write_str("it does not say who it is"),
        }
    }
}

impl<D: Dial> Shared<D> {
    /// Queries a bootstrap address, with backoff, until a node identifies itself. Then dials that node and the
    /// peers that it reports.
    pub(super) async fn find(self: Arc<Self>, at: PeerAddress) {
        let (mut pause, mut said) = (Duration::ZERO, None);
        loop {
            let asked = tokio::select! {
                biased;
                () = self.stopped() => return,
                asked = self.who_is(&at) => asked,
            };
            match asked {
                Ok((id, others)) => return self.found(id, at, others),
                Err(error) => {
                    let words = error.to_string();
                    if said.as_ref() != Some(&words) {
                        tracing::info!("no node found at {at}: {words}; trying again");
                    }
                    said = Some(words);
                }
            }
            pause = (pause * 2).clamp(self.options.backoff_min, self.options.backoff_max);
            let rest = self.jittered(pause);
            tokio::select! {
                biased;
                () = self.stopped() => return,
                () = tokio::time::sleep(rest) => {}
            }
        }
    }

    fn found(self: &Arc<Self>, id: BrokerId, at: PeerAddress, others: Vec<(BrokerId, PeerAddress)>) {
        if id == self.id {
            return tracing::debug!("{at} is this node itself");
        }
        tracing::info!("node {id} discovered at {at}");
        self.suggest(id, at);
        for (other, its) in others {
            if other != self.id {
                tracing::debug!("node {id} reports that node {other} is at {its}");
                self.suggest(other, its);
            }
        }
    }

    /// Adds a fallback address for a peer, and starts dialing the peer if it had no address before.
    fn suggest(self: &Arc<Self>, id: BrokerId, at: PeerAddress) {
        let dialing = self.roster.lock().suggest(id, at);
        if let Some(dialing) = dialing {
            self.dial_both(&dialing);
        }
    }

    async fn who_is(&self, at: &PeerAddress) -> Result<(BrokerId, Vec<(BrokerId, PeerAddress)>), FindError> {
        let hello = self.local().hello(WHOEVER, Class::Control);
        let Called { answer, others, .. } = self.call(at, &hello).await.map_err(FindError::Call)?;
        match answer {
            HelloAnswer::Refused(HandshakeRefusal::WrongNode { id }) if id != WHOEVER => Ok((id, others)),
            HelloAnswer::Refused(refusal) => Err(FindError::Refused(refusal)),
            HelloAnswer::Accepted { .. } => Err(FindError::Nameless),
        }
    }
}
