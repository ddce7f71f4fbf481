//! Share group support for the partitions that this broker leads (KIP-932).
//!
//! [`ShareService`] holds the members' share sessions, and one [`ShareCell`] for each group and partition: the
//! leader's record of which member has acquired which records. [`ShareStateClient`] reaches the share
//! coordinator that persists each group's state. The request handlers are in `api/share`, and the group
//! coordinator manages membership.

mod backlog;
mod batches;
mod cell;
mod dead_letters;
mod state_client;

pub use backlog::query_backlogs;
pub(crate) use batches::BatchLocation;
pub(crate) use cell::{AvailableBatches, ShareCell};
pub(crate) use highwater_core::share::stats_to_message;
pub(crate) use state_client::ShareStateClient;

use crate::forward::creation::AutoTopicCreator;
use crate::partition::PartitionShell;
use crate::replicas::OffsetRewinder;
use crate::runtime::counters::NodeCounters;
use crate::view::NodeView;
use highwater_core::config::{ShareGroupConfig, ShareOffsetReset};
use highwater_core::coordinator::share_state::ShareKey;
use highwater_core::ids::TopicPartition;
use highwater_core::planted;
use highwater_core::share::{EndedShareSession, ShareSessionContext, ShareSessionKey, ShareSessions};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use highwater_protocol::Uuid;
use highwater_protocol::topics::TopicRef;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Holds the share sessions and share partitions of this broker.
pub struct ShareService {
    weak_self: Weak<Self>,
    shell: Arc<PartitionShell>,
    view: Arc<NodeView>,
    topic_creator: Arc<AutoTopicCreator>,
    counters: Arc<NodeCounters>,
    state_client: Arc<ShareStateClient>,
    offset_rewinder: Arc<OffsetRewinder>,
    inner: Mutex<SessionsAndCells>,
}

#[derive(Debug, Default)]
struct SessionsAndCells {
    sessions: ShareSessions,
    cells: SortedMap<ShareKey, Arc<ShareCell>>,
}

impl SessionsAndCells {
    /// Whether `cell` is the share partition that is currently registered for its group and partition, and has
    /// been neither replaced nor removed.
    fn is_current(&self, cell: &ShareCell) -> bool {
        self.cells.get(cell.key()).is_some_and(|cached_cell| std::ptr::eq(&raw const **cached_cell, cell))
    }
}

impl std::fmt::Debug for ShareService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShareService").field("inner", &self.inner.lock()).finish_non_exhaustive()
    }
}

impl ShareService {
    /// Creates the share group service of this broker, without share sessions or share partitions.
    pub(crate) fn new(
        shell: Arc<PartitionShell>,
        view: Arc<NodeView>,
        topic_creator: Arc<AutoTopicCreator>,
        counters: Arc<NodeCounters>,
        offset_rewinder: Arc<OffsetRewinder>,
        seed: u64,
    ) -> Arc<Self> {
        Arc::new_cyclic(|weak_self: &Weak<Self>| Self {
            weak_self: weak_self.clone(),
            state_client: ShareStateClient::new(shell.clone(), view.clone(), weak_self.clone(), seed),
            shell,
            view,
            topic_creator,
            counters,
            offset_rewinder,
            inner: Mutex::default(),
        })
    }

    /// Returns the client for the share coordinators.
    pub const fn state_client(&self) -> &Arc<ShareStateClient> {
        &self.state_client
    }

    /// Returns the number of share sessions and the number of share partitions. A partition counts once for
    /// each group that reads it.
    pub fn counts(&self) -> (usize, usize) {
        let inner = self.inner.lock();
        (inner.sessions.len(), inner.cells.len())
    }

    /// Returns the stats of each share group, summed over the partitions that this broker leads.
    pub fn stats(&self) -> SortedMap<String, highwater_core::share::ShareStats> {
        let cells: Vec<_> = self.inner.lock().cells.values().cloned().collect();
        let mut stats = SortedMap::<String, highwater_core::share::ShareStats>::new();
        for cell in cells {
            if let Some(cell_stats) = cell.stats() {
                let sum = stats.entry(cell.key().group_id.clone()).or_default();
                *sum = std::mem::take(sum).merge(&cell_stats);
            }
        }
        stats
    }

    /// Opens or updates a member's share session for a ShareFetch request: validates the session epoch, adds
    /// the `named` partitions and removes the `forgotten` ones. See [`ShareSessions::fetch`].
    pub(crate) fn fetch(
        &self,
        (key, connection): (ShareSessionKey, u64),
        epoch: i32,
        named: &[TopicPartition],
        forgotten: &[TopicPartition],
        sessions_max: usize,
    ) -> Result<ShareSessionContext, ErrorCode> {
        self.inner.lock().sessions.fetch((key, connection), epoch, named, forgotten, sessions_max)
    }

    /// Validates and increments the epoch of a member's share session for a ShareAcknowledge request. Does not
    /// apply the acknowledgements. Fails if the session is unknown or `epoch` is not the expected one.
    pub(crate) fn acknowledge(
        &self,
        key: &ShareSessionKey,
        epoch: i32,
    ) -> Result<ShareSessionContext, ErrorCode> {
        self.inner.lock().sessions.acknowledge(key, epoch)
    }

    /// Ends the share session that a member has closed, and releases its acquired records.
    pub(crate) fn end_session(&self, key: &ShareSessionKey) {
        let ended = self.inner.lock().sessions.end(key);
        self.release(ended);
    }

    /// Ends the share session `key` after the connection with the id `connection` has closed, and releases the
    /// session's acquired records. Does nothing if the member has since switched to another connection.
    pub(crate) fn handle_disconnect(&self, key: &ShareSessionKey, connection: u64) {
        let ended = self.inner.lock().sessions.handle_disconnect(key, connection);
        self.release(ended);
    }

    /// Releases the records that the member of an ended share session had acquired. Does nothing for `None`.
    fn release(&self, ended: Option<EndedShareSession>) {
        let Some(EndedShareSession { group_id, holder, used_partitions }) = ended else { return };
        for partition in used_partitions {
            let key = ShareKey { group_id: group_id.clone(), partition };
            let (cell, is_in_use) = {
                let inner = self.inner.lock();
                (inner.cells.get(&key).cloned(), inner.sessions.is_partition_in_use(&group_id, partition))
            };
            if let Some(cell) = cell {
                cell.release(holder, !is_in_use);
            }
        }
    }

    /// Returns the [`ShareCell`] that delivers `partition` to a share group. If none is valid in the current
    /// leader epoch, creates one, which loads the group's state from the share coordinator. Fails if the
    /// partition is unknown or this broker does not lead it.
    ///
    /// A group that has never read the partition and has no `share.auto.offset.reset` starts at `default_reset`.
    pub(crate) fn cell(
        &self,
        group_id: &str,
        partition: TopicPartition,
        default_reset: ShareOffsetReset,
    ) -> Result<Arc<ShareCell>, ErrorCode> {
        let image = self.view.image();
        let topic = TopicRef::Id(Uuid(partition.topic_id.0));
        let Some(state) = image.partition(partition) else {
            let is_known = image.topic_by_id(partition.topic_id).is_some();
            let unknown =
                if is_known { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::UnknownTopicId };
            return Err(unknown);
        };
        if state.leader != Some(self.view.id()) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let key = ShareKey { group_id: group_id.to_owned(), partition };
        let cached_cell = self.inner.lock().cells.get(&key).cloned();
        if let Some(cell) = cached_cell.filter(|cell| cell.is_valid_for(state.leader_epoch)) {
            cell.mark_in_use();
            return Ok(cell);
        }
        let led_partition = self.view.partition_table().find(topic, partition.partition.0)?;
        let config = self.view.share_group_config(group_id);
        let lock_duration = planted!(ShareLockAsConfigured, config.lock_duration / 2, config.lock_duration);
        let config = Arc::new(ShareGroupConfig { lock_duration, ..config });
        let cell =
            ShareCell::new(key.clone(), state.leader_epoch, led_partition, self, config, default_reset);
        let previous = self.inner.lock().cells.insert(key, cell.clone());
        if let Some(previous) = previous {
            previous.close(ErrorCode::NotLeaderOrFollower);
        }
        cell.claim();
        Ok(cell)
    }

    /// Returns how long the group's members hold acquired records. Every response includes it, so it is read
    /// from a loaded share partition of the group if possible: assembling the group's configuration costs more
    /// than an acknowledgement.
    pub(crate) fn lock_duration(&self, group_id: &str) -> Duration {
        let first = ShareKey { group_id: group_id.to_owned(), partition: TopicPartition::default() };
        let cached_cell = {
            let inner = self.inner.lock();
            let cell = inner.cells.range(first..).next().filter(|(key, _)| key.group_id == group_id);
            cell.map(|(_, cell)| cell.clone())
        };
        match cached_cell {
            Some(cell) => cell.config().lock_duration,
            None => self.view.share_group_config(group_id).lock_duration,
        }
    }

    /// Returns the [`ShareCell`] that delivers `partition` to a share group, or `None` if there is none. Never
    /// creates one.
    pub(crate) fn existing_cell(&self, group_id: &str, partition: TopicPartition) -> Option<Arc<ShareCell>> {
        self.inner.lock().cells.get(&ShareKey { group_id: group_id.to_owned(), partition }).cloned()
    }

    /// Unregisters the closed share partition `cell`, unless a newer one has replaced it.
    fn remove_cell(&self, cell: &ShareCell) {
        let mut inner = self.inner.lock();
        if inner.is_current(cell) {
            inner.cells.remove(cell.key());
        }
    }

    /// Unregisters the share partition `cell` if it is still registered, no share session reads it, and it has
    /// no pending work.
    fn remove_cell_if_idle(&self, cell: &ShareCell) {
        let removed = {
            let mut inner = self.inner.lock();
            let ShareKey { group_id, partition } = cell.key();
            let is_unused = inner.is_current(cell)
                && !inner.sessions.is_partition_in_use(group_id, *partition)
                && cell.is_idle();
            if is_unused { inner.cells.remove(cell.key()) } else { None }
        };
        if let Some(cell) = removed {
            cell.unwatch();
        }
    }

    /// Applies the changed configuration of these share groups to their loaded share partitions.
    pub(crate) fn configure(&self, groups: &SortedSet<String>) {
        for group_id in groups {
            let cells: Vec<_> = {
                let inner = self.inner.lock();
                let group_cells = inner.cells.iter().filter(|(key, _)| key.group_id == *group_id);
                group_cells.map(|(_, cell)| cell.clone()).collect()
            };
            if !cells.is_empty() {
                let config: Arc<ShareGroupConfig> = Arc::new(self.view.share_group_config(group_id));
                cells.iter().for_each(|cell| cell.configure(&config));
            }
        }
    }

    /// Closes the share partition `key` after an operator has altered or deleted the group's offsets. The next
    /// fetch loads it again from the share coordinator.
    pub(crate) fn invalidate_cell(&self, key: &ShareKey) {
        let cell = self.inner.lock().cells.get(key).cloned();
        if let Some(cell) = cell {
            cell.close(ErrorCode::NotLeaderOrFollower);
        }
    }
}
