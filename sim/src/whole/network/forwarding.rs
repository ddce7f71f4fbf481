//! Faults that target one request that a node forwards to another node, and that request's reply.
//!
//! The network inspects the frames that nodes flush on the connections that they dialed. At most one fault is
//! armed at a time. It waits for its request, then possibly for a flush in the opposite direction, and is then
//! injected.

use crate::shared::scenario::{LateRequestFaultKind, RequestCopy};
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{FRAME_LENGTH_BYTES, FrameKind};
use std::net::{IpAddr, SocketAddr};

/// The bytes that a node flushes on a connection that it dialed to another node.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeerFlush<'a> {
    /// The sender's address, which identifies the connection.
    pub(super) sender: SocketAddr,
    pub(super) receiver: IpAddr,
    pub(super) bytes: &'a [u8],
}

/// What happens to the connection of a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FlushOutcome {
    Send,
    Reset,
}

#[derive(Debug, Default)]
enum FaultStage {
    #[default]
    Disarmed,
    /// The fault waits for a forwarded request that contains `marker`.
    AwaitingRequest {
        kind: LateRequestFaultKind,
        copy: RequestCopy,
        marker: String,
    },
    /// `receiver` was sent the request, and the fault waits for a flush from it to `forwarder`.
    AwaitingReturn {
        kind: LateRequestFaultKind,
        forwarder: IpAddr,
        receiver: IpAddr,
        reply: FrameKind,
    },
    Injected,
}

/// The armed fault, the connection that it has stalled, and counters of forwarded requests.
#[derive(Debug, Default)]
pub(super) struct ForwardingFaults {
    stage: FaultStage,
    /// The dialer's address of the stalled connection. The other end reads nothing from that connection.
    stalled: Option<SocketAddr>,
    /// The number of schema registry requests that each node has forwarded.
    registry_request_counts: SortedMap<IpAddr, u64>,
}

impl ForwardingFaults {
    pub(super) fn arm(&mut self, kind: LateRequestFaultKind, copy: RequestCopy, marker: String) {
        self.stage = FaultStage::AwaitingRequest { kind, copy, marker };
    }

    /// Ends the fault, and returns whether it was completely injected.
    pub(super) fn disarm(&mut self) -> bool {
        self.stalled = None;
        matches!(std::mem::take(&mut self.stage), FaultStage::Injected)
    }

    pub(super) fn is_stalled(&self, dialer: SocketAddr) -> bool {
        self.stalled == Some(dialer)
    }

    pub(super) fn registry_request_count(&self, node: IpAddr) -> u64 {
        self.registry_request_counts.get(&node).copied().unwrap_or(0)
    }

    /// Counts the forwarded requests in `flush`, and advances the armed fault.
    pub(super) fn inspect(&mut self, flush: PeerFlush<'_>) -> FlushOutcome {
        let mut outcome = FlushOutcome::Send;
        for frame in frames(flush.bytes) {
            let Some(frame_kind) = frame.first().copied().and_then(FrameKind::from_code) else { continue };
            if frame_kind == FrameKind::Schemas {
                *self.registry_request_counts.entry(flush.sender.ip()).or_default() += 1;
            }
            self.match_request(flush, frame_kind, frame);
            if self.match_return(flush, frame_kind) == FlushOutcome::Reset {
                outcome = FlushOutcome::Reset;
            }
        }
        outcome
    }

    fn match_request(&mut self, flush: PeerFlush<'_>, frame_kind: FrameKind, frame: &[u8]) {
        let FaultStage::AwaitingRequest { kind, ref mut copy, ref marker } = self.stage else { return };
        let reply = match frame_kind {
            FrameKind::Forward => FrameKind::ForwardReply,
            FrameKind::Schemas => FrameKind::SchemasReply,
            _ => return,
        };
        if !frame.windows(marker.len()).any(|window| window == marker.as_bytes()) {
            return;
        }
        if *copy == RequestCopy::Second {
            // The next matching frame is the first of those that remain.
            *copy = RequestCopy::First;
            return;
        }
        if matches!(kind, LateRequestFaultKind::DelayForwarded | LateRequestFaultKind::DelayAndReset) {
            self.stalled = Some(flush.sender);
        }
        self.stage = match kind {
            LateRequestFaultKind::DelayForwarded => FaultStage::Injected,
            _ => FaultStage::AwaitingReturn {
                kind,
                forwarder: flush.sender.ip(),
                receiver: flush.receiver,
                reply,
            },
        };
    }

    fn match_return(&mut self, flush: PeerFlush<'_>, frame_kind: FrameKind) -> FlushOutcome {
        let FaultStage::AwaitingReturn { kind, forwarder, receiver, reply } = self.stage else {
            return FlushOutcome::Send;
        };
        let is_return = flush.sender.ip() == receiver && flush.receiver == forwarder;
        if !is_return || (frame_kind != reply && kind != LateRequestFaultKind::DelayAndReset) {
            return FlushOutcome::Send;
        }
        self.stage = FaultStage::Injected;
        if kind == LateRequestFaultKind::DelayReply {
            self.stalled = Some(flush.sender);
            return FlushOutcome::Send;
        }
        FlushOutcome::Reset
    }
}

/// Splits flushed bytes into their frames, without the length prefixes.
fn frames(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<FRAME_LENGTH_BYTES>()?;
        let (frame, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        bytes = rest;
        Some(frame)
    })
}
