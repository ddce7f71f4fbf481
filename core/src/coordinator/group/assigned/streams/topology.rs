//! Validates a streams topology, and resolves it against the cluster's topics to find the number of tasks and
//! the internal topics that must be created.

use highwater_protocol::messages::{
    CreatableTopic, CreatableTopicConfig, StreamsCopartitionGroup, StreamsStatus, StreamsSubtopology,
    StreamsTopicInfo, StreamsTopology,
};

use crate::metadata::{MetadataImage, topic_name};
use crate::sorted::{SortedMap, SortedSet};

/// The maximum number of subtopologies in a topology. Together with `TOPICS_MAX`, it bounds the time to resolve
/// a topology, which happens under the coordinator's lock.
const SUBTOPOLOGIES_MAX: usize = 1000;
const TOPICS_MAX: usize = 10_000;

pub(super) fn input_topics(subtopology: &StreamsSubtopology) -> impl Iterator<Item = &String> {
    subtopology
        .source_topics
        .iter()
        .chain(subtopology.repartition_source_topics.iter().map(|topic| &topic.name))
}

/// Iterates over the topics of a copartition group, which are joined and so need the same number of partitions.
/// Yields `None` for an index that is out of range.
fn copartitioned_topics<'a>(
    subtopology: &'a StreamsSubtopology,
    group: &'a StreamsCopartitionGroup,
) -> impl Iterator<Item = Option<&'a String>> {
    let sources =
        group.source_topics.iter().map(|index| subtopology.source_topics.get(usize::try_from(*index).ok()?));
    let repartitioned =
        |index: &i16| Some(&subtopology.repartition_source_topics.get(usize::try_from(*index).ok()?)?.name);
    sources.chain(group.repartition_source_topics.iter().map(repartitioned))
}

/// Validates the properties of a topology that do not depend on the cluster, and sorts its lists so that
/// equivalent topologies compare equal. The error is a message for the client.
pub(super) fn normalize(mut topology: StreamsTopology) -> Result<StreamsTopology, String> {
    let joins = || {
        topology.subtopologies.iter().flat_map(|subtopology| {
            subtopology.copartition_groups.iter().map(move |group| copartitioned_topics(subtopology, group))
        })
    };
    if topology.subtopologies.len() > SUBTOPOLOGIES_MAX
        || topology.topics().count() + joins().map(|topics| 1 + topics.count()).sum::<usize>() > TOPICS_MAX
    {
        return Err(format!(
            "A topology may have {SUBTOPOLOGIES_MAX} subtopologies and {TOPICS_MAX} topics."
        ));
    }
    if joins().flatten().any(|topic| topic.is_none()) {
        return Err("A copartition group points to a topic that its subtopology does not have.".to_owned());
    }
    for name in topology.topics() {
        topic_name::validate(name)
            .map_err(|reason| format!("The topology names a topic that cannot be: {reason}"))?;
        if crate::coordinator::internal_topics::CoordinatorTopic::discoverable()
            .any(|topic| topic.name == name)
        {
            return Err(format!("A topology cannot use the cluster's own topic {name}."));
        }
    }
    topology.subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    if !topology.subtopologies.is_sorted_by(|a, b| a.subtopology_id < b.subtopology_id) {
        return Err("Two subtopologies have the same id.".to_owned());
    }
    for subtopology in &mut topology.subtopologies {
        if !subtopology.source_topic_regex.is_empty() {
            return Err(
                "A streams group cannot read topics by a pattern: set group.protocol=classic.".to_owned()
            );
        }
        subtopology.repartition_sink_topics.sort();
        subtopology.state_changelog_topics.sort_by(|a, b| a.name.cmp(&b.name));
        for topic in
            subtopology.state_changelog_topics.iter_mut().chain(&mut subtopology.repartition_source_topics)
        {
            topic.topic_configs.sort_by(|a, b| a.key.cmp(&b.key));
        }
    }
    Ok(topology)
}

/// The result of resolving a streams topology against the cluster's topics.
#[derive(Debug, Default)]
pub(super) struct TopologyLayout {
    /// The number of tasks of each subtopology, by index. Empty if the counts could not be computed, for
    /// example because a source topic is missing.
    pub(super) task_counts: Vec<i32>,
    /// The number of partitions that each topic has, or that an internal topic needs, by topic name.
    pub(super) partition_counts: SortedMap<String, i32>,
    pub(super) missing_topics: Vec<CreatableTopic>,
    pub(super) not_ready_status: Option<StreamsStatus>,
}

const fn not_ready(status_code: i8, status_detail: String) -> Result<(), StreamsStatus> {
    Err(StreamsStatus { status_code, status_detail })
}

impl TopologyLayout {
    pub(super) fn resolve(topology: &StreamsTopology, image: &MetadataImage) -> Self {
        let (mut layout, subtopologies) = (Self::default(), &topology.subtopologies[..]);
        layout.not_ready_status = layout
            .count_source_partitions(subtopologies, image)
            .and_then(|()| layout.count_tasks(subtopologies))
            .and_then(|()| layout.check_internal_topics(subtopologies, image))
            .err();
        layout
    }

    fn count_source_partitions(
        &mut self,
        subtopologies: &[StreamsSubtopology],
        image: &MetadataImage,
    ) -> Result<(), StreamsStatus> {
        let names = || subtopologies.iter().flat_map(|subtopology| &subtopology.source_topics);
        self.partition_counts
            .extend(names().filter_map(|name| Some((name.clone(), image.topic(name)?.partition_count()))));
        let missing: Vec<&str> =
            names().filter(|name| image.topic(name).is_none()).map(String::as_str).collect();
        if missing.is_empty() {
            return Ok(());
        }
        not_ready(
            StreamsStatus::MISSING_SOURCE_TOPICS,
            format!("These source topics do not exist: {}.", missing.join(", ")),
        )
    }

    fn max_partition_count<'a>(&self, topics: impl Iterator<Item = &'a String>) -> i32 {
        topics.filter_map(|name| self.partition_counts.get(name)).copied().max().unwrap_or(0)
    }

    /// Computes the partition counts of the repartition topics and the task count of each subtopology. A
    /// repartition topic without an explicit count takes the largest count among the topics that feed it,
    /// unless it is copartitioned with another topic. Fails with `INCORRECTLY_PARTITIONED_TOPICS` if
    /// copartitioned topics have different counts, or if no count can be derived for a topic.
    fn count_tasks(&mut self, subtopologies: &[StreamsSubtopology]) -> Result<(), StreamsStatus> {
        let mut flexible = SortedSet::new();
        for topic in subtopologies.iter().flat_map(|subtopology| &subtopology.repartition_source_topics) {
            self.partition_counts.insert(topic.name.clone(), topic.partitions.max(0));
            flexible.extend((topic.partitions <= 0).then_some(&topic.name));
        }
        let visits = self.propagate_partition_counts(subtopologies, &flexible);
        assert!(visits <= subtopologies.len(), "no subtopology is visited twice");
        for (subtopology, group) in subtopologies.iter().flat_map(|subtopology| {
            subtopology.copartition_groups.iter().map(move |group| (subtopology, group))
        }) {
            let (free, fixed): (Vec<_>, Vec<_>) =
                copartitioned_topics(subtopology, group).flatten().partition(|name| flexible.contains(name));
            let count =
                self.max_partition_count(if fixed.is_empty() { &free } else { &fixed }.iter().copied());
            if fixed.iter().any(|name| self.partition_counts[*name] != count) {
                let counts: Vec<_> =
                    fixed.iter().map(|name| format!("{name} has {}", self.partition_counts[*name])).collect();
                let message = format!(
                    "Topics that are joined need the same number of partitions: {}.",
                    counts.join(", ")
                );
                return not_ready(StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS, message);
            }
            self.partition_counts.extend(free.into_iter().map(|name| (name.clone(), count)));
        }
        if let Some(name) = flexible.iter().find(|name| self.partition_counts[**name] == 0) {
            return not_ready(
                StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS,
                format!("No source topic feeds the repartition topic {name}."),
            );
        }
        self.task_counts = subtopologies
            .iter()
            .map(|subtopology| self.max_partition_count(input_topics(subtopology)))
            .collect();
        Ok(())
    }

    /// Gives each repartition topic without an explicit partition count (`flexible`) the largest count among
    /// the topics that feed it, directly or indirectly. Topics are processed in descending order of count, so
    /// the first count that reaches a subtopology is final. Returns the number of subtopologies visited.
    fn propagate_partition_counts(
        &mut self,
        subtopologies: &[StreamsSubtopology],
        flexible: &SortedSet<&String>,
    ) -> usize {
        let mut readers = SortedMap::<&String, Vec<usize>>::new();
        for (index, subtopology) in subtopologies.iter().enumerate() {
            input_topics(subtopology).for_each(|name| readers.entry(name).or_default().push(index));
        }
        // The top of the stack has the largest count. The topics that it feeds are pushed with the same count,
        // so the stack stays sorted.
        let mut stack: Vec<(i32, &String)> =
            readers.keys().map(|name| (self.partition_counts[*name], *name)).collect();
        stack.sort_unstable();
        let (mut is_visited, mut visits) = (vec![false; subtopologies.len()], 0);
        while let Some((count, name)) = stack.pop() {
            for reader in readers.remove(name).unwrap_or_default() {
                if std::mem::replace(&mut is_visited[reader], true) {
                    continue;
                }
                visits += 1;
                for sink in subtopologies[reader]
                    .repartition_sink_topics
                    .iter()
                    .filter(|name| flexible.contains(name))
                {
                    if let Some(known) = self.partition_counts.get_mut(sink).filter(|known| **known < count) {
                        *known = count;
                        stack.push((count, sink));
                    }
                }
            }
        }
        visits
    }

    fn check_internal_topics(
        &mut self,
        subtopologies: &[StreamsSubtopology],
        image: &MetadataImage,
    ) -> Result<(), StreamsStatus> {
        let mut missing = SortedMap::new();
        for (subtopology, tasks) in subtopologies.iter().zip(&self.task_counts) {
            for topic in
                subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
            {
                let needed = *self.partition_counts.entry(topic.name.clone()).or_insert(*tasks);
                match image.topic(&topic.name).map(|topic| topic.partition_count()) {
                    None => drop(missing.insert(topic.name.as_str(), to_creatable_topic(topic, needed))),
                    Some(count) if count == needed => {}
                    Some(count) => {
                        let message = format!(
                            "The internal topic {} has {count} partitions, and needs {needed}.",
                            topic.name
                        );
                        return not_ready(StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS, message);
                    }
                }
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(missing.keys().copied()).join(", ");
        self.missing_topics = missing.into_values().collect();
        not_ready(
            StreamsStatus::MISSING_INTERNAL_TOPICS,
            format!(
                "These internal topics are being created: {names}. If that lasts, the broker's log says why."
            ),
        )
    }
}

fn to_creatable_topic(topic: &StreamsTopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic
        .topic_configs
        .iter()
        .map(|config| CreatableTopicConfig { name: config.key.clone(), value: Some(config.value.clone()) });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        replication_factor: if topic.replication_factor > 0 { topic.replication_factor } else { -1 },
        configs: configs.collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolving_a_long_chain_visits_each_subtopology_once() {
        // Each subtopology feeds the previous one. The last reads a source with few partitions, and the middle
        // one a source with many.
        let link = |index: usize| StreamsSubtopology {
            source_topics: match index {
                500 => vec!["wide".to_owned()],
                999 => vec!["narrow".to_owned()],
                _ => Vec::new(),
            },
            repartition_source_topics: Vec::from_iter(
                (index < 999).then(|| StreamsTopicInfo { name: format!("r{index}"), ..Default::default() }),
            ),
            repartition_sink_topics: Vec::from_iter(index.checked_sub(1).map(|before| format!("r{before}"))),
            ..Default::default()
        };
        let subtopologies: Vec<_> = (0..1000).map(link).collect();
        let mut layout = TopologyLayout::default();
        layout.partition_counts.extend([("wide".to_owned(), 8), ("narrow".to_owned(), 3)]);
        assert_eq!(layout.count_tasks(&subtopologies), Ok(()));
        assert_eq!(layout.task_counts, [vec![8; 501], vec![3; 499]].concat());

        let flexible: SortedSet<_> =
            subtopologies.iter().flat_map(|subtopology| &subtopology.repartition_sink_topics).collect();
        layout.partition_counts.extend(flexible.iter().map(|name| ((*name).clone(), 0)));
        assert_eq!(layout.propagate_partition_counts(&subtopologies, &flexible), subtopologies.len());
    }
}
