//! Relates retention to groups.
//!
//! Before it deletes records, and at least once per `offsets.retention.check.interval.ms`, a broker
//! [surveys](super::survey) the cluster. The result tells it which records the default retention must spare for share
//! groups, and which groups lose unread records. It tells the broker's coordinators which offsets have unread records.

use super::clock_jumps::has_expired_records_at;
use super::survey::{log_bounds, replicas_of, survey_cluster};
use super::worker::{MaintenanceContext, positive_duration};
use crate::partition::{Partition, PartitionShell};
use crate::requests::backlog::{HEADER_READS_MAX, partition_backlog};
use highwater_core::coordinator::group::requests::LogBounds;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use highwater_core::coordinator::share_state::peer::GroupSurvey;
use highwater_core::health::{FindingKind, NodeFinding};
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::time::{Instant, Timestamp};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a survey permits deletions. Later, there may be new share groups.
const SURVEY_LIFETIME: Duration = Duration::from_secs(60);

/// The results of the surveys, for the other parts of the node.
#[derive(Debug, Default)]
pub struct RetentionStatus {
    /// The time of the last survey, and the offsets from which share groups hold records. `None` if it was incomplete.
    holds: Option<(Instant, SortedMap<TopicPartition, Offset>)>,
    /// The share groups that hold back expired records.
    holding_groups: Vec<String>,
    /// The number of records that were deleted on this broker before each group had finished them.
    pub expired_unread: SortedMap<Arc<str>, u64>,
    /// The callers of [`run_retention`] whose round has not started.
    waiters: Vec<oneshot::Sender<()>>,
}

impl RetentionStatus {
    /// Returns the offset from which the default retention must spare a partition's records. Without a recent and
    /// complete survey, it must spare them all.
    pub(crate) fn held_from(&self, partition: TopicPartition, now: Instant) -> Option<Offset> {
        match &self.holds {
            Some((at, holds)) if now.since(*at) < SURVEY_LIFETIME => holds.get(&partition).copied(),
            _ => Some(Offset::ZERO),
        }
    }

    pub(crate) fn findings(&self, node: BrokerId) -> impl Iterator<Item = NodeFinding> {
        self.holding_groups.iter().map(move |group| {
            let problem = format!("it keeps records beyond the default retention, because share group {group} has not finished them");
            let remedy = "Start the group's workers, or remove the group with `highwater group delete`. To let \
                unfinished records expire, set retention.ms on their topic.";
            NodeFinding::new(node, FindingKind::RetentionHeld, problem, remedy)
        })
    }
}

/// Surveys the cluster and applies retention now, for a test that has skipped time.
pub async fn run_retention(shell: &PartitionShell) {
    let (waiter, ended) = oneshot::channel();
    shell.retention.lock().waiters.push(waiter);
    shell.rolled.notifier().notify();
    // The round drops the sender when it ends.
    let _ = ended.await;
}

/// The maintenance worker's state between the rounds of retention.
#[derive(Debug, Default)]
pub(super) struct RetentionRounds {
    pub(super) is_due: bool,
    surveyed_at: Instant,
    /// The survey for which the current round waits.
    pub(super) pending: Option<oneshot::Receiver<Vec<GroupSurvey>>>,
    /// The callers of [`run_retention`] that wait for the current round.
    waiters: Vec<oneshot::Sender<()>>,
    /// The offset in each led partition up to which deleted records have been compared with the groups' positions.
    checked_starts: SortedMap<TopicPartition, Offset>,
}

/// A round of retention that is ready to run, with its survey if it has needed one.
pub(super) struct RetentionRound(Option<Vec<GroupSurvey>>);

impl RetentionRounds {
    /// Starts a round if one is due, and returns it once it is ready. The worker is woken when a survey arrives.
    pub(super) fn poll(&mut self, context: &MaintenanceContext) -> Option<RetentionRound> {
        let shell = &context.shell;
        if self.pending.is_none() {
            self.waiters = take(&mut shell.retention.lock().waiters);
            let is_awaited = !self.waiters.is_empty();
            if !take(&mut self.is_due) && !is_awaited {
                return None;
            }
            let now = shell.clock.mono();
            let time = shell.clock.ageing_time();
            let interval =
                positive_duration(context.view.broker_config().offsets.retention_check_interval_ms);
            if !is_awaited
                && now.since(self.surveyed_at) < interval
                && !context.view.partition_table().all().iter().any(|it| has_expired_records_at(it, time))
            {
                return Some(RetentionRound(None));
            }
            let (sender, receiver) = oneshot::channel();
            let notifier = shell.rolled.notifier().clone();
            self.surveyed_at = now;
            self.pending = Some(receiver);
            survey_cluster(context, move |surveys| {
                // The node may have stopped.
                let _ = sender.send(surveys);
                notifier.notify();
            });
        }
        let surveys = match self.pending.as_mut()?.try_recv() {
            Err(oneshot::error::TryRecvError::Empty) => return None,
            surveys => surveys.unwrap_or_default(),
        };
        self.pending = None;
        Some(RetentionRound(Some(surveys)))
    }

    /// Calls `delete`, which applies retention to the local logs of `partitions`, and reports its effect on groups.
    pub(super) fn run(
        &mut self,
        context: &MaintenanceContext,
        partitions: &[Arc<Partition>],
        round: RetentionRound,
        delete: impl FnOnce(),
    ) {
        warn_of_future_timestamps(partitions, context.shell.clock.timestamp());
        let RetentionRound(Some(surveys)) = round else { return delete() };
        let image = context.view.image();
        let status = &context.shell.retention;
        let logs =
            Arc::new(SortedMap::from_iter(surveys.iter().flat_map(|survey| survey.logs.iter().copied())));
        for coordinator in replicas_of(&context.view, OFFSETS_TOPIC) {
            coordinator.request_coordinator(LogBounds(image.clone(), logs.clone()), drop);
        }

        let state_count = image.topic(SHARE_STATE_TOPIC).map_or(0, |topic| topic.partitions.len());
        let holds = GroupSurvey::share_holds(&surveys, state_count);
        let is_complete = holds.is_some();
        status.lock().holds = holds.map(|holds| (self.surveyed_at, holds));
        self.count_unread_deletions(context, &surveys, delete);
        self.checked_starts = partitions.iter().filter_map(|it| Some((it.id(), log_bounds(it)?.0))).collect();

        // The records that are still there are in the object store, or held.
        let time = context.shell.clock.ageing_time();
        let mut overdue = SortedMap::new();
        for partition in partitions {
            let config = partition.config();
            if let Some((end, since)) = oldest_records(partition)
                && config.is_retention_default
                && config.retention_limits().is_too_old(end, since, time)
            {
                overdue.insert(partition.id(), end);
                partition.wake_uploader();
            }
        }
        if is_complete {
            let positions = surveys.iter().flat_map(|survey| &survey.positions).filter(|it| {
                it.is_share && overdue.get(&it.partition).is_some_and(|end| it.unfinished.first() < *end)
            });
            let groups = SortedSet::from_iter(positions.map(|it| it.group_id.clone()));
            status.lock().holding_groups = groups.into_iter().collect();
        } else if !overdue.is_empty() {
            tracing::warn!(
                partitions = overdue.len(),
                "the default retention waits until every partition of __share_group_state has a leader that reports \
                 its groups, which a node of release 0.2.0 does not"
            );
        }
    }

    /// Calls `delete`, and reports the groups that have lost unfinished records through it or since the last survey.
    fn count_unread_deletions(
        &self,
        context: &MaintenanceContext,
        surveys: &[GroupSurvey],
        delete: impl FnOnce(),
    ) {
        let time = context.shell.clock.ageing_time();
        let mut read_budget = HEADER_READS_MAX;
        let positions = || surveys.iter().flat_map(|survey| &survey.positions);
        // A negative offset is no position.
        let led =
            Vec::from_iter(positions().filter(|it| it.unfinished.first().0 >= 0).filter_map(|position| {
                let partition = context.view.partition_table().get(position.partition)?;
                let (start, _) = log_bounds(&partition)?;
                // Unlike a count of offsets, the backlog excludes the marker of the last transaction.
                let backlog = has_expired_records_at(&partition, time)
                    .then(|| partition_backlog(&partition, &position.unfinished, &mut read_budget).ok());
                Some((position, partition, start, backlog.flatten().map_or(i64::MAX, |(it, _)| it.records)))
            }));
        delete();
        for (position, partition, start, backlog) in led {
            let checked = self.checked_starts.get(&position.partition).map_or(start, |checked| *checked);
            let new_start = log_bounds(&partition).map_or(start, |(start, _)| start);
            let count = |from, until| position.unfinished.count_within(from, until);
            let records = (count(checked, start) + count(start, new_start).min(backlog)).unsigned_abs();
            if records > 0 {
                let group = position.group_id.as_str();
                let topic = partition.topic();
                let partition = position.partition.partition.0;
                tracing::warn!(group, %topic, partition, records, "records were deleted before the group had finished them");
                *context.shell.retention.lock().expired_unread.entry(group.into()).or_default() += records;
            }
        }
        let groups = SortedSet::from_iter(positions().map(|it| it.group_id.as_str()));
        context.shell.retention.lock().expired_unread.retain(|group, _| groups.contains(&&**group));
    }
}

/// Returns the end offset of a led partition's oldest segment or chunk, and the time from which its age counts.
fn oldest_records(partition: &Partition) -> Option<(Offset, Timestamp)> {
    let oldest = partition.inspect(|replica, log| {
        replica.leader_epoch()?;
        if replica.log_start() < replica.local_start() {
            let chunk = replica.pointer().oldest;
            return Some((chunk.end, chunk.retention_timestamp));
        }
        let segment = log.retention_summaries().into_iter().find(|segment| segment.size_bytes > 0)?;
        Some((segment.next_offset, segment.max_timestamp))
    });
    oldest.ok()?
}

/// Logs one warning for all partitions whose oldest records have a timestamp far in the future.
fn warn_of_future_timestamps(partitions: &[Arc<Partition>], now: Timestamp) {
    let mut blocked = partitions.iter().filter_map(|partition| {
        let (end, since) = oldest_records(partition)?;
        partition.config().retention_limits().is_blocked_by(since, now).then_some((partition, end, since))
    });
    if let Some((partition, end, since)) = blocked.next() {
        tracing::warn!(
            topic = %partition.topic(),
            partition = partition.id().partition.0,
            timestamp = since.0,
            before_offset = end.0,
            other_partitions = blocked.count(),
            "a record with a timestamp in the future blocks retention.ms. Delete it with `highwater topic trim`, or set \
             retention.bytes"
        );
    }
}
