//! Decides when a consumer or streams group starts a new epoch, and computes its target assignment.

use std::sync::Arc;

use super::super::{GroupEvent, GroupPlanner};
use super::assignor::{self, Pool, Seats};
use super::records::{Kind, PartitionOrTask, Profile, RecordKey};
use super::{AssignedGroup, Environment, Partitions, Source};
use crate::config::AssignedGroupConfig;
use crate::ids::{Offset, PartitionIndex, TopicId, TopicPartition};
use crate::metadata::MetadataImage;
use crate::sorted::{SortedMap, SortedSet};
use crate::time::Instant;
use crate::{guard, planted};

/// The inputs from which a group's target assignment was computed, and whether and when it must be recomputed.
#[derive(Debug, Default)]
pub(super) struct Basis {
    /// Whether the target assignment reflects the current members, topics and settings.
    pub(super) is_current: bool,
    /// The number of partitions of each subscribed topic, or of tasks of each subtopology.
    pub(super) sources: SortedMap<Source, i32>,
    /// The offset of the metadata image against which the subscribed topics were last checked, or `None` before
    /// the first check.
    pub(super) seen: Option<Offset>,
    /// The earliest time for recomputing the target assignment after a membership change, so that several
    /// changes share one computation.
    pub(super) not_before: Instant,
}

impl Basis {
    pub(super) const fn hurry(&mut self) {
        self.not_before = Instant::ZERO;
    }
}

impl AssignedGroup {
    /// Stores the metadata and settings from a request, unless the group already has newer metadata: requests
    /// on different connections can overtake each other. Changed settings invalidate the target assignment.
    pub(super) fn learn(&mut self, environment: &Arc<Environment>) {
        if self.environment.as_ref().is_none_or(|known| known.image.offset() <= environment.image.offset()) {
            self.target.is_current &=
                self.environment.as_ref().is_some_and(|known| known.config == environment.config);
            self.environment = Some(environment.clone());
        }
    }

    /// Like [`Self::update_environment`], for a request that carries only a metadata image and no settings.
    pub(super) fn learn_topics(&mut self, image: Arc<MetadataImage>) {
        if let Some(known) = self.environment.as_mut().filter(|known| known.image.offset() < image.offset()) {
            Arc::make_mut(known).image = image;
        }
    }

    /// Returns the name of the enabled assignor that most members request. A tie goes to the first configured
    /// assignor.
    pub(super) fn assignor(&self) -> &'static str {
        let votes = |name: &&str| {
            self.members.values().filter(|it| it.profile.assignor.as_deref() == Some(name)).count()
        };
        let all = [AssignedGroupConfig::UNIFORM, AssignedGroupConfig::RANGE];
        let offered = self.environment.as_ref().map_or(&all[..], |environment| &environment.config.assignors);
        offered.iter().copied().rev().max_by_key(votes).unwrap_or(AssignedGroupConfig::UNIFORM)
    }

    /// Returns the id, partition count and subscriber indexes of each subscribed topic that exists. Returns
    /// `None` while a subscription pattern has not been matched yet.
    fn subscriptions(&self, image: &MetadataImage) -> Option<Vec<(Source, i32, Vec<usize>)>> {
        // Most groups have a single subscription. Grouping the members means that its topics are looked up only
        // once.
        let mut alike = SortedMap::<_, Vec<usize>>::new();
        for (place, member) in self.members.values().enumerate() {
            let Profile { topics, pattern, .. } = &member.profile;
            alike.entry((topics, pattern)).or_default().push(place);
        }
        let (mut readers, none) = (SortedMap::<&String, Vec<usize>>::new(), SortedSet::new());
        for ((topics, pattern), members) in alike {
            let matched = match pattern {
                Some(pattern) => &self.patterns.get(pattern)?.topics,
                None => &none,
            };
            for name in topics.iter().chain(matched.difference(topics)) {
                readers.entry(name).or_default().extend(&members);
            }
        }
        let known = readers.into_iter().filter_map(|(name, readers)| Some((image.topic(name)?, readers)));
        Some(
            known
                .map(|(topic, readers)| (Source::from_be_bytes(topic.id.0), topic.partition_count(), readers))
                .collect(),
        )
    }

    fn assign_partitions(
        &self,
        image: &MetadataImage,
        topics: Vec<(Source, i32, Vec<usize>)>,
    ) -> Vec<Partitions> {
        let racks = |unit: PartitionOrTask| {
            let at = TopicPartition {
                topic_id: TopicId(unit.source.to_be_bytes()),
                partition: PartitionIndex(unit.partition),
            };
            let replicas = image.partition(at).into_iter().flat_map(|state| &state.replicas);
            replicas.filter_map(|id| image.broker(*id)?.rack.as_deref()).collect()
        };
        let held = self
            .members
            .values()
            .enumerate()
            .flat_map(|(place, member)| member.current.assigned.keys().map(move |unit| (*unit, place)));
        let seats = Seats {
            places: self.members.values().map(|member| member.profile.rack.as_deref()).collect(),
            holders: held.collect(),
            places_of: &racks,
        };
        match self.assignor() {
            AssignedGroupConfig::RANGE => assignor::range(&seats, topics),
            _ => assignor::uniform(&seats, &Pool::of_topics(topics)),
        }
    }
}

impl GroupPlanner<'_> {
    /// Starts a new group epoch and marks the target assignment as out of date. Reports `member_id` and `cause`
    /// in the rebalance history and in an event.
    pub(super) fn change(&mut self, group: &mut AssignedGroup, member_id: &str, cause: &str) {
        // Members of the new protocols generate opaque ids, so add the instance id or client id for operators.
        let logged = self.durable.assigned.get(&group.id).and_then(|logged| logged.profiles.get(member_id));
        let profile = group.members.get(member_id).map(|member| &member.profile).or(logged);
        let name = profile.map_or("", |profile| profile.instance_id.as_ref().unwrap_or(&profile.client_id));
        let who =
            if member_id.starts_with(name) { member_id.to_owned() } else { format!("{name} ({member_id})") };
        group.history.begin(self.now.wall, group.header.epoch, &who, cause);
        group.target.is_current = false;
        self.next_epoch(group);
        self.plan.event(GroupEvent::Changed {
            group_id: group.id.clone(),
            epoch: group.header.epoch,
            members: group.members.len(),
            cause: format!("{who} {cause}").trim_start().to_owned(),
        });
    }

    pub(super) fn next_epoch(&mut self, group: &mut AssignedGroup) {
        group.header.epoch = group.header.epoch.saturating_add(1);
        group.header.since_ms = self.now.wall.0;
        self.plan.append(RecordKey::Header.record(&group.id, &group.header));
    }

    /// Recomputes the target assignment if the topics have changed, or if it is out of date and the assignment
    /// interval has passed.
    pub(super) fn refresh_target(&mut self, group: &mut AssignedGroup) {
        let Some(environment) = group.environment.clone() else { return };
        let Environment { image, config } = &*environment;
        let is_due = !group.target.is_current && self.now.mono >= group.target.not_before;
        if !is_due && group.target.seen == Some(image.offset()) {
            return;
        }
        let Some(topics) = group.subscriptions(image) else { return };
        group.target.seen = Some(image.offset());
        let sources = match group.header.kind {
            Kind::Consumer => topics.iter().map(|(source, partitions, _)| (*source, *partitions)).collect(),
            Kind::Streams => group.application.configure(image),
        };
        let has_same_sources = planted!(
            NewPartitionsAssigned,
            sources.keys().eq(group.target.sources.keys()),
            sources == group.target.sources
        );
        if (!is_due && has_same_sources) || self.now.mono < group.application.gathers_until {
            return;
        }
        if group.target.is_current {
            self.change(group, "", "its topics or their partitions changed");
        }
        group.target.sources = sources;
        let targets = match group.header.kind {
            Kind::Consumer => group.assign_partitions(image, topics),
            Kind::Streams => group.assign_tasks(config),
        };
        self.aim_at(group, targets);
        (group.target.is_current, group.target.not_before) =
            (true, self.now.mono + config.assignment_interval);
        let used: SortedSet<_> =
            group.members.values().filter_map(|member| member.profile.pattern.as_ref()).collect();
        group.patterns.retain(|pattern, _| used.contains(pattern));
    }

    /// Sets each member's target assignment. An epoch has only one target, so this bumps the group epoch if the
    /// targets change after a member has entered it.
    fn aim_at(&mut self, group: &mut AssignedGroup, targets: Vec<Partitions>) {
        let is_same = group.members.values().map(|member| &member.target).eq(&targets);
        let is_unheard = group.members.values().all(|member| member.current.epoch < group.header.epoch);
        if !guard!(OneTargetPerEpoch, is_same || is_unheard) {
            self.next_epoch(group);
        }
        group.members.values_mut().zip(targets).for_each(|(member, target)| member.target = target);
        let absent = group.members.iter().filter(|(_, member)| member.current.is_away);
        for member_id in absent.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.release_for_absent(group, &member_id);
        }
    }
}
