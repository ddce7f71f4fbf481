//! The oracle for the winner of an unclean election.

use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::Replica;

/// The leader epoch of a log's last record, and its end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogEnd {
    epoch: Option<LeaderEpoch>,
    offset: Offset,
}

impl LogEnd {
    pub(crate) fn of(replica: &Replica) -> Self {
        let offset = replica.next_offset();
        Self { epoch: replica.epochs().epoch_of(offset.plus(-1)), offset }
    }

    fn is_ahead_of(self, other: Self) -> bool {
        match other.epoch {
            Some(_) => self > other,
            None => self.offset > other.offset,
        }
    }
}

/// O102: describes an unclean election between `before` and `after` that passed over an available replica with a
/// higher epoch or a longer log. `log_end` reads a replica, if its registered process is running.
///
/// Skips mirrored and uploaded partitions, whose new leader may truncate its own log.
pub(crate) fn find_wrong_winner(
    before: &MetadataImage,
    after: &MetadataImage,
    log_end: impl Fn(TopicPartition, BrokerId) -> Option<LogEnd>,
) -> Option<String> {
    if !before.supports_redundancy() {
        return None;
    }
    // The losers may already have truncated their logs, so a report from before the election takes precedence.
    let log_end = |id: TopicPartition, broker: BrokerId| -> Option<LogEnd> {
        let is_same_process = before.broker(broker)?.epoch == after.broker(broker)?.epoch;
        match before.reported_log(id, broker).and_then(|report| report.log.as_ref()) {
            Some(log) if is_same_process => Some(LogEnd { epoch: log.last_epoch(), offset: log.end }),
            _ => log_end(id, broker),
        }
    };
    before.leaderless_partitions().find_map(|(id, old)| {
        let new = after.partition(id).filter(|new| new.partition_epoch.0 == old.partition_epoch.0 + 1)?;
        let winner = new.leader?;
        let inactive = after.inactive_replicas(id, old);
        let is_unclean = old.elr.iter().all(|member| inactive.contains(member));
        if !is_unclean || after.pointer(id).is_some() || after.mirrors().topic(id.topic_id).is_some() {
            return None;
        }
        let winner_end = log_end(id, winner)?;
        let was_available = |rival: &BrokerId| {
            !inactive.contains(rival)
                && !before.inactive_replicas(id, old).contains(rival)
                && before.disk_fault(*rival).is_none()
        };
        old.replicas.iter().copied().filter(was_available).find_map(|rival| {
            let rival_end = log_end(id, rival).filter(|end| end.is_ahead_of(winner_end))?;
            Some(format!(
                "{id:?}: broker {winner} is elected with {winner_end:?}, but {rival} has {rival_end:?}"
            ))
        })
    })
}
