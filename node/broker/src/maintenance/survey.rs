//! Collects the positions of all groups and the bounds of all logs from the brokers ([`GroupSurvey`]).

use super::worker::MaintenanceContext;
use crate::partition::Partition;
use crate::requests::response_collector::{CollectedParts, ResponseCollector};
use crate::view::NodeView;
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use highwater_core::coordinator::share_state::peer::{
    GroupPosition, GroupSurvey, SharePeerReply, SharePeerRequest,
};
use highwater_core::coordinator::share_state::{ShareKey, ShareStateCoordinator, collect_progress};
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::share::{BacklogOffsets, REDRIVES_GROUP};
use highwater_core::sorted::SortedSet;
use std::sync::Arc;
use std::time::Duration;

/// How long a survey waits for the brokers, and therefore how long a broker that hangs can delay retention.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Queries every broker that leads a partition, unless the cluster has no groups. `on_complete` receives the surveys
/// that arrive in time. Brokers of release 0.2.0 send none.
pub(super) fn survey_cluster(
    context: &MaintenanceContext,
    on_complete: impl FnOnce(Vec<GroupSurvey>) + Send + 'static,
) {
    let image = context.view.image();
    let shell = &context.shell;
    let collector = ResponseCollector::new();
    if image.topic(OFFSETS_TOPIC).or(image.topic(SHARE_STATE_TOPIC)).is_some() {
        let states = image.topics().flat_map(|topic| topic.partitions.values());
        for leader in SortedSet::from_iter(states.filter_map(|state| state.leader)) {
            collector.expect_one();
            let collector = collector.clone();
            context.shares.state_client().send_to_broker(leader, SharePeerRequest::Survey, move |reply| {
                collector.complete(match reply {
                    Ok(SharePeerReply::Survey(survey)) => vec![survey],
                    _ => Vec::new(),
                });
            });
        }
    }
    collector.start_until(
        CollectedParts::new(on_complete),
        shell.clock.mono() + REPLY_TIMEOUT,
        &shell.timers,
    );
}

/// Returns this broker's groups and logs.
pub(crate) fn local_survey(view: &NodeView) -> GroupSurvey {
    let partitions = view.partition_table().all();
    let logs = partitions.iter().filter_map(|it| Some((it.id(), log_bounds(it)?))).collect();
    GroupSurvey { logs, ..coordinated_groups(view) }
}

/// Returns the start and end offsets of a partition that this broker leads.
pub(super) fn log_bounds(partition: &Partition) -> Option<(Offset, Offset)> {
    partition
        .inspect(|replica, _| replica.leader_epoch().map(|_| (replica.log_start(), replica.log_end())))
        .ok()?
}

/// Returns this broker's replicas of a topic.
pub(super) fn replicas_of(view: &NodeView, topic: &str) -> Vec<Arc<Partition>> {
    view.image()
        .topic(topic)
        .map(|topic| view.partition_table().topic_partitions(topic.id))
        .unwrap_or_default()
}

/// Returns a survey of the groups that this broker coordinates, without logs.
pub fn coordinated_groups(view: &NodeView) -> GroupSurvey {
    let image = view.image();
    let mut survey = GroupSurvey::default();
    for partition in replicas_of(view, OFFSETS_TOPIC) {
        partition.inspect_coordinator(|shard, _| {
            let groups = shard.durable().into_iter().flat_map(|groups| &groups.offsets);
            for (group_id, topics) in groups.filter(|(group_id, _)| *group_id != REDRIVES_GROUP) {
                for (topic, offsets) in topics {
                    // A group retains the offsets of deleted topics for a while.
                    let Some(topic) = image.topic(topic) else { continue };
                    survey.positions.extend(offsets.iter().map(|(&partition, value)| GroupPosition {
                        group_id: group_id.clone(),
                        is_share: false,
                        partition: TopicPartition { topic_id: topic.id, partition },
                        unfinished: BacklogOffsets::starting_at(Offset(value.offset)),
                    }));
                }
            }
        });
    }
    for partition in replicas_of(view, SHARE_STATE_TOPIC) {
        // A partition whose log is unavailable has no state to report.
        let _ = partition.inspect_coordinators(|coordinators, _| {
            let states = coordinators.get::<ShareStateCoordinator>()?.durable()?;
            survey.share_states.push(partition.id());
            for (ShareKey { group_id, partition }, progress) in collect_progress(states.iter(), &image) {
                if let Some(state) = progress.state()
                    && image.topic_by_id(partition.topic_id).is_some()
                {
                    let unfinished = state.backlog();
                    survey.positions.push(GroupPosition { group_id, is_share: true, partition, unfinished });
                }
            }
            Some(())
        });
    }
    survey
}
