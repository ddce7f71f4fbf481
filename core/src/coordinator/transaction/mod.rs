//! The transaction coordinator, which tracks the producer of each transactional id and completes its
//! transactions (KIP-98, KIP-360, KIP-890).
//!
//! Each transactional id is in one [`TransactionState`]:
//!
//! | from | trigger | to |
//! | --- | --- | --- |
//! | `Empty`, `Complete` | a partition is added | `Ongoing` |
//! | `Ongoing` | EndTxn, timeout or InitProducerId | `Prepare` |
//! | `Empty`, `Complete` | an EndTxn that aborts and bumps the epoch (KIP-890) | `Prepare` |
//! | `Prepare` | all markers are committed | `Complete` |
//! | `Empty`, `Complete` | InitProducerId | `Empty` |
//!
//! The `Prepare` record is the decision to commit or abort. Once it is committed, this coordinator and each
//! successor send markers until every partition has one. Until then, the coordinator queues requests for the
//! next transaction, whereas Kafka makes the client retry.
//!
//! `planner` makes the decisions, `state` defines the persisted state, and `message` defines the messages
//! between the coordinator and partition leaders.

mod describe;
mod event;
mod message;
mod pending_additions;
mod planner;
pub mod requests;
mod state;

use std::collections::VecDeque;
use std::time::Duration;

use highwater_protocol::ErrorCode;

use super::{Coordinator, CoordinatorLogEntry, CoordinatorPlan, CoordinatorRecord, ReplayError};
use crate::ids::{ProducerEpoch, Token, TopicPartition};
use crate::sorted::{SortedMap, SortedSet};
use crate::time::{Instant, Now};
use pending_additions::PendingAdditions;
use planner::TransactionPlanner;

pub use describe::{TransactionListFilter, id_pattern};
pub use event::TransactionEvent;
pub use message::{AddPartition, AddPartitionOrigin, RoutedTxnMessage, TransactionDecision, TxnMessage};
pub use requests::{TransactionReply, TransactionRequest};
pub use state::{Transaction, TransactionDurable, TransactionState};

/// The settings of the transaction coordinator.
#[derive(Clone, Copy, Debug)]
pub struct TransactionConfig {
    /// The longest transaction timeout that a producer may request (`transaction.max.timeout.ms`).
    pub timeout_ms_max: i32,
    /// How long an unused transactional id is retained (`transactional.id.expiration.ms`).
    pub id_expiration_ms: i64,
    /// The interval between checks for expired transactional ids
    /// (`transaction.remove.expired.transaction.cleanup.interval.ms`).
    pub expiration_check_interval: Duration,
    /// The highest producer epoch that a client receives. One higher epoch must remain available for the
    /// markers that fence it.
    pub producer_epoch_max: ProducerEpoch,
    /// The partition count from which the coordinator combines partition leaders' requests to add partitions to
    /// a transaction into one log record. Each record lists all partitions, so batching pays off only for large
    /// transactions. Must be at least 1.
    pub large_partitions_min: usize,
}

impl Default for TransactionConfig {
    fn default() -> Self {
        Self {
            timeout_ms_max: 900_000,
            id_expiration_ms: 604_800_000,
            expiration_check_interval: Duration::from_secs(3600),
            producer_epoch_max: ProducerEpoch(i16::MAX - 1),
            large_partitions_min: 16,
        }
    }
}

/// The coordinator for the transactional ids of one partition of `__transaction_state`.
#[derive(Clone, Debug)]
pub struct TransactionCoordinator {
    config: TransactionConfig,
    append_bytes_max: usize,
}

/// The transaction coordinator's in-memory state, by transactional id: transactions whose commit or abort
/// markers are in flight, and batches of partitions that wait to be added to a transaction.
#[derive(Debug, Default)]
pub struct TransactionVolatile {
    ending: SortedMap<String, EndingTransaction>,
    pending_additions: SortedMap<String, PendingAdditions>,
}

/// The progress of a transaction that the coordinator has decided to commit or abort, but whose markers are not
/// all committed yet.
#[derive(Debug)]
struct EndingTransaction {
    /// The transaction's partitions that have not yet confirmed writing their commit or abort marker.
    unmarked: SortedSet<TopicPartition>,
    /// The number of times that the coordinator has sent the transaction's markers. It determines the retry
    /// backoff and when the transaction is logged as stuck.
    send_attempts: u32,
    /// Requests that wait for the transaction to complete, oldest first.
    queued: VecDeque<QueuedRequest>,
}

/// A request that waits until the previous transaction of its transactional id has completed.
#[derive(Debug)]
struct QueuedRequest {
    token: Token,
    request: TransactionRequest,
    deadline: Instant,
    /// Whether the queued request is an InitProducerId that has already aborted the open transaction and bumped
    /// the producer epoch. If so, it receives that epoch when it is handled again, without a second bump.
    has_fenced: bool,
}

/// The timers of the transaction coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionTimer {
    /// Fires when this transactional id's ongoing transaction times out, or when its commit or abort markers
    /// must be sent again.
    Transaction(String),
    /// Fires when the batched requests to add partitions to this transactional id's transaction must be written
    /// to the log.
    PendingAdditions(String),
    /// Fires right after the coordinator has inherited this transactional id's ongoing transaction, to deduct the
    /// transaction's age from its timeout. Only timers receive a time that is protected against a fast clock.
    InheritedAge(String),
    /// The next periodic check for expired transactional ids.
    Expiry,
}

impl TransactionCoordinator {
    /// Creates a coordinator for a topic that accepts batches of up to `append_bytes_max` bytes.
    pub const fn new(config: TransactionConfig, append_bytes_max: usize) -> Self {
        Self { config, append_bytes_max }
    }

    /// Returns the settings that the coordinator currently uses.
    pub const fn config(&self) -> &TransactionConfig {
        &self.config
    }

    fn expire(&self, now: Now, durable: &TransactionDurable, plan: &mut CoordinatorPlan<Self>) {
        for (id, transaction) in &durable.transactions {
            if !transaction.status.is_open()
                && now.wall.ms_since(transaction.updated_at) >= self.config.id_expiration_ms
            {
                plan.append(state::record(id, None));
            }
        }
        plan.arm(TransactionTimer::Expiry, now.mono + self.config.expiration_check_interval);
    }
}

impl Coordinator for TransactionCoordinator {
    type Durable = TransactionDurable;
    type Volatile = TransactionVolatile;
    type Request = TransactionRequest;
    type Reply = TransactionReply;
    type Timer = TransactionTimer;
    type Event = TransactionEvent;

    fn owns_record_type(record_type: i16) -> bool {
        record_type == state::KEY_VERSION
    }

    fn update_retention(&mut self, config: &super::CoordinatorConfig) {
        self.config.id_expiration_ms = config.transaction.id_expiration_ms;
    }

    fn replay(
        durable: &mut TransactionDurable,
        logged: CoordinatorLogEntry<&CoordinatorRecord>,
    ) -> Result<(), ReplayError> {
        logged.record().map_or(Ok(()), |record| durable.replay(record))
    }

    fn start(
        &self,
        now: Now,
        durable: &TransactionDurable,
        plan: &mut CoordinatorPlan<Self>,
    ) -> TransactionVolatile {
        let mut volatile = TransactionVolatile::default();
        for (id, _) in durable.open_transactions() {
            TransactionPlanner::new(self, now, id, durable, &mut volatile, plan).resume_inherited();
        }
        plan.arm(TransactionTimer::Expiry, now.mono + self.config.expiration_check_interval);
        volatile
    }

    fn plan(
        &self,
        now: Now,
        volatile: &mut TransactionVolatile,
        durable: &TransactionDurable,
        token: Token,
        request: TransactionRequest,
        plan: &mut CoordinatorPlan<Self>,
    ) {
        let id = match &request {
            TransactionRequest::Describe(id) => {
                return plan.reply_after_commit(
                    token,
                    TransactionReply::Describe(describe::describe(id, durable, volatile)),
                );
            }
            TransactionRequest::List(filter) => {
                return plan
                    .reply_after_commit(token, TransactionReply::List(Ok(filter.list(now.wall, durable))));
            }
            TransactionRequest::Marked(decision, _) => decision.transactional_id.clone(),
            TransactionRequest::Init(id, ..)
            | TransactionRequest::Add(id, _)
            | TransactionRequest::End(id, ..) => id.clone(),
        };
        if !state::is_valid_id(&id) {
            return plan.reply_now(token, Self::reject(request, ErrorCode::InvalidRequest));
        }
        TransactionPlanner::new(self, now, &id, durable, volatile, plan)
            .handle_request(token, request, false);
    }

    fn plan_timeout(
        &self,
        now: Now,
        volatile: &mut TransactionVolatile,
        durable: &TransactionDurable,
        timer: TransactionTimer,
        plan: &mut CoordinatorPlan<Self>,
    ) {
        match timer {
            TransactionTimer::Transaction(id) => {
                TransactionPlanner::new(self, now, &id, durable, volatile, plan).handle_timeout();
            }
            TransactionTimer::PendingAdditions(id) => {
                TransactionPlanner::new(self, now, &id, durable, volatile, plan).flush_pending_additions();
            }
            TransactionTimer::InheritedAge(id) => {
                TransactionPlanner::new(self, now, &id, durable, volatile, plan).arm_remaining_timeout();
            }
            TransactionTimer::Expiry => self.expire(now, durable, plan),
        }
    }

    fn audit(
        durable: &TransactionDurable,
        volatile: &TransactionVolatile,
        reloaded: &TransactionVolatile,
        is_armed: &dyn Fn(&TransactionTimer) -> bool,
    ) -> Result<(), String> {
        if !is_armed(&TransactionTimer::Expiry) {
            return Err("no timer is armed to expire unused transactional ids".to_owned());
        }
        if let Some((id, _)) = durable
            .open_transactions()
            .find(|(id, _)| !is_armed(&TransactionTimer::Transaction((*id).clone())))
        {
            return Err(format!("no timer is armed to end the transaction of {id} if its producer dies"));
        }
        let is_recoverable = |id: &String, ending: &EndingTransaction| {
            reloaded.ending.get(id).is_some_and(|recovered| ending.unmarked.is_subset(&recovered.unmarked))
        };
        if let Some(id) = volatile
            .pending_additions
            .keys()
            .find(|id| !is_armed(&TransactionTimer::PendingAdditions((*id).clone())))
        {
            return Err(format!("no timer is armed to add the pending partitions of {id}"));
        }
        match volatile.ending.iter().find(|(id, ending)| !is_recoverable(id, ending)) {
            Some((id, ending)) => Err(format!("the markers of {id} would never be resent: {ending:?}")),
            None => Ok(()),
        }
    }

    fn is_expiration_timer(timer: &TransactionTimer) -> bool {
        matches!(timer, TransactionTimer::InheritedAge(_) | TransactionTimer::Expiry)
    }

    fn abandon(volatile: TransactionVolatile, error: ErrorCode) -> Vec<(Token, TransactionReply)> {
        let queued = volatile.ending.into_values().flat_map(|ending| ending.queued);
        let pending = volatile.pending_additions.into_values().flat_map(|pending| pending.tokens);
        queued
            .map(|queued| (queued.token, Self::reject(queued.request, error)))
            .chain(pending.map(|token| (token, TransactionReply::Add(Err(error)))))
            .collect()
    }

    fn reject(request: TransactionRequest, error: ErrorCode) -> TransactionReply {
        match request {
            TransactionRequest::Init(..) => TransactionReply::Init(Err(error)),
            TransactionRequest::Add(..) => TransactionReply::Add(Err(error)),
            TransactionRequest::End(..) => TransactionReply::End(Err(error)),
            TransactionRequest::Describe(..) => TransactionReply::Describe(Err(error)),
            TransactionRequest::List(..) => TransactionReply::List(Err(error)),
            TransactionRequest::Marked(..) => TransactionReply::Marked(()),
        }
    }

    fn fail(reply: TransactionReply, error: ErrorCode) -> TransactionReply {
        match reply {
            TransactionReply::Init(_) => TransactionReply::Init(Err(error)),
            TransactionReply::Add(_) => TransactionReply::Add(Err(error)),
            TransactionReply::End(_) => TransactionReply::End(Err(error)),
            TransactionReply::Describe(_) => TransactionReply::Describe(Err(error)),
            TransactionReply::List(_) => TransactionReply::List(Err(error)),
            TransactionReply::Marked(()) => reply,
        }
    }

    fn assert_invariants(&self, volatile: &TransactionVolatile, durable: &TransactionDurable) {
        let decided = durable
            .open_transactions()
            .filter(|(_, transaction)| transaction.status != TransactionState::Ongoing);
        assert!(
            decided.map(|(id, _)| id).eq(volatile.ending.keys()),
            "exactly the decided transactions must have markers in flight"
        );
        assert!(
            volatile.ending.values().all(|ending| !ending.unmarked.is_empty()),
            "a transaction must complete with its last marker"
        );
    }
}

#[cfg(test)]
mod tests;
