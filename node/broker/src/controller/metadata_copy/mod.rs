//! The protocol with which `recover-quorum` reads the metadata of running nodes.
//!
//! The command connects to a node's peer listener, and sends one [`MetadataRequest`]. The node sends a [`MetadataReply`],
//! or an empty frame if it cannot. The protocol needs no feature level: a node of an older release closes only the
//! command's own connection.

mod client;
mod server;

pub(super) use client::{MetadataCopyClient, ProbedNodes};
pub(super) use server::MetadataCopyServer;

use highwater_core::quorum::recovery_source::MetadataSummary;
use highwater_core::time::Timestamp;
use highwater_core::transport::{Frame, FrameKind};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum MetadataRequest {
    Summary,
    /// Also requests the metadata, as a snapshot file in the payload of the reply.
    Snapshot,
}

/// Later releases may append fields.
#[derive(Debug, Serialize, Deserialize)]
struct MetadataReply {
    summary: MetadataSummary,
    changed_at: Option<Timestamp>,
}

fn encode(message: &impl Serialize) -> Frame {
    let header = postcard::to_vec(message).expect("postcard can encode every message");
    Frame::new(FrameKind::MetadataCopy, VERSION, header)
}

fn decode<T: DeserializeOwned>(frame: &Frame) -> Option<T> {
    if frame.version == VERSION { postcard::from_bytes(&frame.header).ok() } else { None }
}
