//! Serves a running node's metadata to `recover-quorum` on another node.
//!
//! The peer listener carries these requests, because it responds even if the cluster has no controller. The node reads its
//! files, because after a restart it applies only the records that it knows to be committed.

use super::{MetadataReply, MetadataRequest, VERSION};
use crate::controller::{ControllerCell, salvage, snapshot};
use crate::peers::FrameHandler;
use bytes::Bytes;
use highwater_core::cell::quorum::SnapshotToWrite;
use highwater_core::ids::BrokerId;
use highwater_core::quorum::SnapshotId;
use highwater_core::transport::{Frame, FrameKind, PeerIdentity, TrafficClass};
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;

/// The maximum number of requests that wait for the disk. An operator may run the command on several nodes at once.
const PENDING_REQUESTS_MAX: usize = 8;

/// The handler of [`FrameKind::MetadataCopy`].
#[derive(Debug)]
pub(in crate::controller) struct MetadataCopyServer {
    cell: Weak<ControllerCell>,
    permits: Arc<Semaphore>,
}

impl MetadataCopyServer {
    pub(in crate::controller) fn new(cell: Weak<ControllerCell>) -> Arc<Self> {
        Arc::new(Self { cell, permits: Arc::new(Semaphore::new(PENDING_REQUESTS_MAX)) })
    }
}

impl FrameHandler for MetadataCopyServer {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let Some(cell) = self.cell.upgrade() else { return };
        let requester = from.id;
        let (Some(request), Ok(permit)) = (super::decode(&frame), self.permits.clone().try_acquire_owned())
        else {
            return cell.send_copy(requester, None);
        };
        let weak_cell = self.cell.clone();
        cell.shell.jobs.submit(move || {
            let Some(cell) = weak_cell.upgrade() else { return };
            cell.send_copy(requester, cell.read_copy(request));
            drop(permit);
        });
    }
}

impl ControllerCell {
    /// Returns the frame that replies to `request`, or `None` if the node cannot read all of its committed metadata.
    fn read_copy(&self, request: MetadataRequest) -> Option<Frame> {
        let committed = self.inspect(|quorum, _| quorum.committed_point().end)?;
        let mut copy = salvage::longest_copy(&self.data_dir)
            .inspect_err(|error| tracing::warn!(%error, "cannot read the metadata for recover-quorum"))
            .ok()?;
        if copy.image.offset() < committed {
            return None;
        }
        copy.committed = copy.committed.max(committed);
        let reply = MetadataReply { summary: copy.summary(self.node_id), changed_at: copy.changed_at };
        let mut frame = super::encode(&reply);
        if request == MetadataRequest::Snapshot {
            let id = SnapshotId { end: copy.image.offset(), epoch: copy.last_epoch };
            let contents =
                SnapshotToWrite { id, image: copy.image.into(), voters: copy.voters, lineage: copy.lineage };
            frame.payload.push(snapshot::encode(&contents, self.shell.clock.timestamp()).into());
        }
        frame.check(TrafficClass::Bulk).is_ok().then_some(frame)
    }

    fn send_copy(&self, to: BrokerId, reply: Option<Frame>) {
        let frame = reply.unwrap_or_else(|| Frame::new(FrameKind::MetadataCopy, VERSION, Bytes::new()));
        // If the reply is lost, the command reports this node's metadata as unknown.
        let _ = self.shell.peers.send(to, TrafficClass::Bulk, frame);
    }
}
