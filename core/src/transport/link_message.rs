//! Control messages between two transports. They travel in [`FrameKind::Link`] frames, which never reach a
//! handler.

use super::hello::HOST_BYTES_MAX;
use super::{Frame, FrameError, FrameKind, HandshakeRejection, PeerAddress};
use crate::ids::BrokerId;
use crate::time::Timestamp;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The frame version that [`LinkMessage::to_frame`] writes.
const VERSION: u8 = 0;

/// A control message between two transports. New variants must be appended; receivers ignore variants that they
/// do not know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkMessage {
    /// Shows that an otherwise idle connection is still alive.
    KeepAlive,
    /// The sending process is shutting down gracefully and closes the connection.
    Stopping,
    /// The sender rejects the connection for this reason, and closes it. The connecting node sends this if it
    /// rejects the handshake reply. Either node sends it, with the reason `Malformed`, if it receives a
    /// malformed frame.
    Rejected(HandshakeRejection),
    /// A third node has connected to the sender from a new address. The sender relays this because two nodes
    /// that move at the same time cannot find each other.
    Moved {
        /// The id of the node whose listening address has changed.
        peer: BrokerId,
        /// The moved node's new listening address.
        to: PeerAddress,
    },
    /// The time on the sender's wall clock.
    WallTime(Timestamp),
    /// Requests a [`LinkMessage::ProbeReply`], because the process with the incarnation id `challenger` claims the
    /// receiver's node id.
    Probe { challenger: [u8; 16] },
    /// Proves that the sender, which started `uptime` ago, still ran after `challenger` had started.
    ProbeReply { challenger: [u8; 16], uptime: Duration },
    /// The sender now uses this connection for its traffic class. The receiver drops the frames that still arrive
    /// on a connection with a lower number, because later frames may have overtaken them.
    Route(u64),
    /// The sender does not trust this many milliseconds of its next [`LinkMessage::WallTime`], because its clock has jumped.
    UntrustedTime(i64),
}

impl LinkMessage {
    /// Encodes the message as a frame of kind `FrameKind::Link`, which the receiving transport consumes itself.
    pub fn to_frame(&self) -> Frame {
        let header = postcard::to_vec(self).expect("serialising to a vector cannot fail");
        Frame::new(FrameKind::Link, VERSION, header)
    }

    /// Decodes the message in a [`FrameKind::Link`] frame. Returns `None` for a variant or version that only a
    /// later build knows.
    pub fn decode(frame: &Frame) -> Result<Option<Self>, FrameError> {
        const KNOWN_VARIANTS: u8 = 9;
        match frame.header.first() {
            None => Err(FrameError::MalformedLinkMessage),
            Some(kind) if *kind >= KNOWN_VARIANTS || frame.version > VERSION => Ok(None),
            Some(_) => match postcard::from_bytes(&frame.header) {
                Ok(Self::Moved { to, .. }) if to.host.len() > HOST_BYTES_MAX => {
                    Err(FrameError::MalformedLinkMessage)
                }
                Ok(message) => Ok(Some(message)),
                Err(_) => Err(FrameError::MalformedLinkMessage),
            },
        }
    }
}
