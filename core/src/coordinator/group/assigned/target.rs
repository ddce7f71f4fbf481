//! Decides when a consumer or streams group starts a new epoch, and computes its target assignment.

use std::sync::Arc;

use super::super::{GroupEvent, GroupPlanner};
use super::assignor::{self, MemberPlacement, UnitPool};
use super::records::{AssignedGroupKind, MemberProfile, PartitionOrTask, RecordKey};
use super::{AssignedGroup, GroupEnvironment, SourceId, UnitSet};
use crate::config::AssignedGroupConfig;
use crate::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use crate::metadata::MetadataImage;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use crate::{guard, planted};

/// The inputs from which a group's target assignment was computed, and whether and when it must be recomputed.
#[derive(Debug, Default)]
pub(super) struct TargetStatus {
    /// Whether the target assignment is up to date. It is `false` until the first computation after loading,
    /// and after a change of the members, topics or settings. In a streams group it also becomes `false` when a
    /// task may be able to move to a member that has a copy of its state.
    pub(super) is_current: bool,
    /// The number of partitions of each subscribed topic, or of tasks of each subtopology.
    pub(super) sources: SortedMap<SourceId, i32>,
    /// The offset of the metadata image against which the subscribed topics were last checked, or `None` before
    /// the first check.
    pub(super) metadata_offset: Option<Offset>,
    /// The earliest time for recomputing the target assignment after a membership change, so that several
    /// changes share one computation.
    pub(super) not_before: Instant,
}

impl TargetStatus {
    pub(super) const fn clear_delay(&mut self) {
        self.not_before = Instant::ZERO;
    }
}

impl AssignedGroup {
    /// Stores the cluster metadata and group settings from a request, unless the group already has newer
    /// metadata: requests on different connections can overtake each other. Changed settings invalidate the
    /// target assignment.
    pub(super) fn update_environment(&mut self, environment: &Arc<GroupEnvironment>) {
        if self.environment.as_ref().is_none_or(|known| known.image.offset() <= environment.image.offset()) {
            self.target.is_current &=
                self.environment.as_ref().is_some_and(|known| known.config == environment.config);
            self.environment = Some(environment.clone());
        }
    }

    /// Replaces the group's stored metadata image if `image` is newer, for a request that carries no group
    /// settings. Does nothing until [`Self::update_environment`] has stored an image with settings.
    pub(super) fn update_image(&mut self, image: Arc<MetadataImage>) {
        if let Some(known) = self.environment.as_mut().filter(|known| known.image.offset() < image.offset()) {
            Arc::make_mut(known).image = image;
        }
    }

    /// Returns the name of the enabled assignor that most members request. A tie goes to the first configured
    /// assignor.
    pub(super) fn assignor(&self) -> &'static str {
        let votes = |name: &&str| {
            self.members.values().filter(|member| member.profile.assignor.as_deref() == Some(name)).count()
        };
        let all = [AssignedGroupConfig::UNIFORM, AssignedGroupConfig::RANGE];
        let offered = self.environment.as_ref().map_or(&all[..], |environment| &environment.config.assignors);
        offered.iter().copied().rev().max_by_key(votes).unwrap_or(AssignedGroupConfig::UNIFORM)
    }

    /// Returns the id, partition count and subscriber indexes of each subscribed topic that exists. Returns
    /// `None` while a subscription pattern has not been matched yet.
    fn subscriptions(&self, image: &MetadataImage) -> Option<Vec<(SourceId, i32, Vec<usize>)>> {
        // Most groups have a single subscription. Grouping the members means that its topics are looked up only
        // once.
        let mut members_by_subscription = SortedMap::<_, Vec<usize>>::new();
        for (index, member) in self.members.values().enumerate() {
            let MemberProfile { topics, pattern, .. } = &member.profile;
            members_by_subscription.entry((topics, pattern)).or_default().push(index);
        }
        let (mut subscribers, no_topics) = (SortedMap::<&String, Vec<usize>>::new(), SortedSet::new());
        for ((topics, pattern), members) in members_by_subscription {
            let matched = match pattern {
                Some(pattern) => &self.pattern_matches.get(pattern)?.topics,
                None => &no_topics,
            };
            for name in topics.iter().chain(matched.difference(topics)) {
                subscribers.entry(name).or_default().extend(&members);
            }
        }
        let known =
            subscribers.into_iter().filter_map(|(name, subscribers)| Some((image.topic(name)?, subscribers)));
        Some(
            known
                .map(|(topic, subscribers)| {
                    (SourceId::from_be_bytes(topic.id.0), topic.partition_count(), subscribers)
                })
                .collect(),
        )
    }

    fn assign_partitions(
        &self,
        image: &MetadataImage,
        topics: Vec<(SourceId, i32, Vec<usize>)>,
    ) -> Vec<UnitSet> {
        let racks = |unit: PartitionOrTask| {
            let topic_partition = TopicPartition {
                topic_id: TopicId(unit.source.to_be_bytes()),
                partition: PartitionIndex(unit.partition),
            };
            let replicas = image.partition(topic_partition).into_iter().flat_map(|state| &state.replicas);
            replicas.filter_map(|id| image.broker(*id)?.rack.as_deref()).collect()
        };
        let owners = self
            .members
            .values()
            .enumerate()
            .flat_map(|(index, member)| member.current.assigned.keys().map(move |unit| (*unit, index)));
        let placement = MemberPlacement {
            locations: self.members.values().map(|member| member.profile.rack.as_deref()).collect(),
            holders: owners.collect(),
            data_locations: &racks,
        };
        match self.assignor() {
            AssignedGroupConfig::RANGE => assignor::assign_range(&placement, topics),
            _ => assignor::assign_uniform(&placement, &UnitPool::from_topics(topics)),
        }
    }
}

impl GroupPlanner<'_> {
    /// Starts a new group epoch and marks the target assignment as out of date. Reports `member_id` and `cause`
    /// to operators, in the rebalance history and in the broker's log. `member_id` is empty if no member caused
    /// the change.
    pub(super) fn invalidate_target(&mut self, group: &mut AssignedGroup, member_id: &str, cause: &str) {
        // Members of the new protocols generate opaque ids, so add the instance id or client id for operators.
        let logged = self.durable.assigned.get(&group.id).and_then(|logged| logged.profiles.get(member_id));
        let profile = group.members.get(member_id).map(|member| &member.profile).or(logged);
        let name = profile.map_or("", |profile| profile.instance_id.as_ref().unwrap_or(&profile.client_id));
        let member_name =
            if member_id.starts_with(name) { member_id.to_owned() } else { format!("{name} ({member_id})") };
        group.history.record_start(self.now.wall, group.header.epoch, &member_name, cause);
        group.target.is_current = false;
        self.bump_group_epoch(group);
        self.plan.log_event(GroupEvent::EpochStarted {
            group_id: group.id.clone(),
            epoch: group.header.epoch,
            members: group.members.len(),
            cause: format!("{member_name} {cause}").trim_start().to_owned(),
        });
    }

    pub(super) fn bump_group_epoch(&mut self, group: &mut AssignedGroup) {
        group.header.epoch = group.header.epoch.saturating_add(1);
        group.header.epoch_start_ms = self.now.wall.0;
        self.plan.append(RecordKey::Header.record(&group.id, &group.header));
    }

    /// Recomputes the target assignment if the topics have changed, or if it is out of date and the minimum
    /// interval between assignments has passed. Does nothing while the group lacks the cluster metadata or the
    /// matches of a subscription pattern, or during a streams group's initial rebalance delay.
    pub(super) fn refresh_target(&mut self, group: &mut AssignedGroup) {
        let Some(environment) = group.environment.clone() else { return };
        let GroupEnvironment { image, config } = &*environment;
        let is_due = !group.target.is_current && self.now.mono >= group.target.not_before;
        if !is_due && group.target.metadata_offset == Some(image.offset()) {
            return;
        }
        let Some(topics) = group.subscriptions(image) else { return };
        group.target.metadata_offset = Some(image.offset());
        let sources = match group.header.kind {
            AssignedGroupKind::Consumer => {
                topics.iter().map(|(source, partitions, _)| (*source, *partitions)).collect()
            }
            AssignedGroupKind::Streams => group.application.configure(image),
        };
        let has_same_sources = planted!(
            NewPartitionsAssigned,
            sources.keys().eq(group.target.sources.keys()),
            sources == group.target.sources
        );
        if (!is_due && has_same_sources) || self.now.mono < group.application.initial_delay_end {
            return;
        }
        if group.target.is_current {
            self.invalidate_target(group, "", "its topics or their partitions changed");
        }
        group.target.sources = sources;
        let targets = match group.header.kind {
            AssignedGroupKind::Consumer => group.assign_partitions(image, topics),
            AssignedGroupKind::Streams => group.assign_tasks(config),
        };
        self.install_targets(group, targets);
        (group.target.is_current, group.target.not_before) =
            (true, self.now.mono + config.assignment_interval);
        let used: SortedSet<_> =
            group.members.values().filter_map(|member| member.profile.pattern.as_ref()).collect();
        group.pattern_matches.retain(|pattern, _| used.contains(pattern));
    }

    /// Sets each member's target assignment from `targets`, in the order of the member ids. A group epoch has
    /// only one target assignment, so this bumps the epoch if the targets change after a member has entered it.
    /// Offline static members immediately lose what their new target excludes.
    fn install_targets(&mut self, group: &mut AssignedGroup, targets: Vec<UnitSet>) {
        let is_unchanged = group.members.values().map(|member| &member.target).eq(&targets);
        let is_epoch_unused = group.members.values().all(|member| member.current.epoch < group.header.epoch);
        if !guard!(OneTargetPerEpoch, is_unchanged || is_epoch_unused) {
            self.bump_group_epoch(group);
        }
        group.members.values_mut().zip(targets).for_each(|(member, target)| member.target = target);
        let offline_members = group.members.iter().filter(|(_, member)| member.current.is_offline);
        for member_id in offline_members.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.revoke_from_offline_member(group, &member_id);
        }
    }
}
