//! What one transport says to the other, in frames of [`FrameKind::Link`] that no handler sees.

use super::hello::HOST_BYTES_MAX;
use super::{Frame, FrameError, FrameKind, HandshakeRefusal, PeerAddress};
use crate::ids::BrokerId;
use serde::{Deserialize, Serialize};

/// The version of notices that [`Notice::frame`] writes.
const VERSION: u8 = 0;

/// A word between transports. Grows at the end only; a notice of a later build is passed over.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// Nothing else was to be said for a while, and the connection is alive.
    KeepAlive,
    /// The process stops in an orderly way and closes the connection.
    Stopping,
    /// The side that connected cannot use what the answer to its hello said.
    Refused(HandshakeRefusal),
    /// Another node has moved, and called from its new place: two that move at once do not know where to call each other.
    Moved {
        /// Who.
        peer: BrokerId,
        /// Where it listens now.
        to: PeerAddress,
    },
}

impl Notice {
    /// The notice as a frame.
    pub fn frame(&self) -> Frame {
        let header = postcard::to_allocvec(self).expect("a vector takes any length");
        Frame::new(FrameKind::Link, VERSION, header)
    }

    /// The notice of a frame of [`FrameKind::Link`]; `None` for one that only a later build knows.
    pub fn decode(frame: &Frame) -> Result<Option<Self>, FrameError> {
        const KINDS: u8 = 4;
        match frame.header.first() {
            None => Err(FrameError::Notice),
            Some(kind) if *kind >= KINDS || frame.version > VERSION => Ok(None),
            Some(_) => match postcard::from_bytes(&frame.header) {
                Ok(Self::Moved { to, .. }) if to.host.len() > HOST_BYTES_MAX => Err(FrameError::Notice),
                Ok(notice) => Ok(Some(notice)),
                Err(_) => Err(FrameError::Notice),
            },
        }
    }
}
