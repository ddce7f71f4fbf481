//! The transaction methods of a partition, and the routing of messages between partitions and transaction
//! coordinators.

use super::{Partition, PartitionWaiter};
use crate::partition::awaited_offsets::AwaitedOffsets;
use crate::peers::{FrameHandler, Peers};
use crate::runtime::cell::CellPoisoned;
use highwater_core::batch::{TransactionMarker, TransactionNumber, ValidBatch};
use highwater_core::cell::TransactionContext;
use highwater_core::coordinator::group::requests::TxnOffsetCommit;
use highwater_core::coordinator::transaction::{RoutedTxnMessage, TxnMessage};
use highwater_core::coordinator::{CoordinatorRequest, ProducerIdAndEpoch};
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::{Acks, ProduceError, ProduceResult, ReplicaInput};
use highwater_core::sorted::SortedSet;
use highwater_core::transport::{Frame, FrameKind, PeerIdentity, TrafficClass};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::OffsetCommitResponse;
use std::sync::{Arc, Weak};

/// The version of transaction frames. Frames of other versions are dropped.
const VERSION: u8 = 0;

impl Partition {
    /// Like [`Partition::produce`], but for a batch that belongs to a transaction.
    pub fn produce_in_transaction(
        &self,
        transaction: TransactionContext<'_>,
        batch: ValidBatch,
        acks: Acks,
        waiter: impl FnOnce() -> PartitionWaiter,
    ) -> Option<Result<ProduceResult, ProduceError>> {
        self.append(
            |cell, now, token| cell.produce_in_transaction(now, transaction, token, batch, acks),
            waiter,
        )
    }

    /// Appends a transaction marker that an operator requested. The result is returned or passed to the waiter
    /// as in [`Partition::produce`].
    pub(crate) fn write_marker(
        &self,
        producer: ProducerIdAndEpoch,
        marker: TransactionMarker,
        transaction_number: TransactionNumber,
        waiter: impl FnOnce() -> PartitionWaiter,
    ) -> Option<Result<ProduceResult, ProduceError>> {
        self.append(
            |cell, now, token| cell.write_marker(now, token, producer, marker, transaction_number),
            waiter,
        )
    }

    /// Commits a group's offsets as part of a transaction (TxnOffsetCommit). `on_response` receives the
    /// response exactly once, immediately or later.
    pub fn commit_offsets_in_transaction(
        &self,
        transaction: TransactionContext<'_>,
        commit: TxnOffsetCommit,
        on_response: impl FnOnce(OffsetCommitResponse) + Send + 'static,
    ) {
        let mut pending = Some((commit, on_response));
        // If the partition has panicked, the closure does not run and the commit stays in `pending`.
        let _ = self.step(|state, now| {
            let Some((commit, on_response)) = pending.take() else { return };
            state.cell.commit_offsets_in_transaction(now, transaction, commit, |(), response| {
                on_response(response);
            });
        });
        if let Some((commit, on_response)) = pending {
            on_response(commit.into_error_reply(ErrorCode::NotCoordinator));
        }
    }

    /// Notifies the replica that compaction is about to replace segments and may remove the abort markers at
    /// the offsets in `markers`. Forces a new checkpoint.
    pub(crate) fn forget_aborted(&self, markers: SortedSet<Offset>) -> Result<(), CellPoisoned> {
        self.step(|state, now| {
            state.cell.handle_input(now, ReplicaInput::AbortedTransactionsCompacted(markers));
            state.invalidate_checkpoint();
        })
    }
}

/// Finds the destination of a transaction message, on this node or another.
pub(crate) trait PartitionLocator: Send + Sync {
    fn node_id(&self) -> BrokerId;
    fn metadata(&self) -> Arc<MetadataImage>;
    fn local_partition(&self, id: TopicPartition) -> Option<Arc<Partition>>;
}

/// Routes messages between transaction coordinators and the partitions in their transactions, on this node or
/// on other nodes. Delivery is unreliable, so senders retry.
#[derive(Debug)]
pub struct TransactionRouter {
    view: Weak<dyn PartitionLocator>,
    peers: Arc<Peers>,
    /// The transactional ids of the producers from which a connection expects a TxnOffsetCommit. The broker
    /// disconnects a producer that appears stuck before that request (librdkafka#5511). The router marks an id
    /// when a message shows that a group coordinator has received the offsets, so that a producer that is
    /// merely slow stays connected.
    pub(crate) awaited_offsets: Arc<AwaitedOffsets>,
}

impl TransactionRouter {
    /// Creates the router and registers it as the handler of transaction frames from other brokers.
    pub(crate) fn new(view: Weak<dyn PartitionLocator>, peers: Arc<Peers>) -> Arc<Self> {
        let router = Arc::new(Self { view, peers, awaited_offsets: Arc::default() });
        router.peers.register_handler(FrameKind::Transaction, Arc::<Self>::downgrade(&router));
        router
    }

    /// Sends a message to the leader of its destination partition, or drops it if no leader is known. Must be
    /// called without any partition's lock, because a local destination handles the message synchronously.
    pub(super) fn send(&self, message: TxnMessage) {
        let Some(view) = self.view.upgrade() else { return };
        let Some((leader, routed)) = message.route(&view.metadata()) else { return };
        if leader == view.node_id() {
            return self.deliver(routed);
        }
        let _ = self.peers.send(
            leader,
            TrafficClass::Bulk,
            Frame::new(FrameKind::Transaction, VERSION, routed.encode()),
        );
    }

    fn deliver(&self, RoutedTxnMessage { destination, message }: RoutedTxnMessage) {
        if let Some(transactional_id) = message.offset_commit_transactional_id() {
            self.awaited_offsets.mark_arrived(transactional_id);
        }
        if let Some(partition) = self.view.upgrade().and_then(|view| view.local_partition(destination)) {
            // A partition that has panicked is about to get another leader.
            let _ = partition.step(|state, now| state.cell.handle_transaction_message(now, message));
        }
    }
}

impl FrameHandler for TransactionRouter {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        match RoutedTxnMessage::decode(&frame.header).filter(|_| frame.version == VERSION) {
            Some(routed) => self.deliver(routed),
            None => tracing::warn!(
                from = from.id.0,
                version = frame.version,
                "a message of another broker about a transaction cannot be decoded; dropping it"
            ),
        }
    }
}
