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

pub(super) fn inputs(subtopology: &StreamsSubtopology) -> impl Iterator<Item = &String> {
    subtopology
        .source_topics
        .iter()
        .chain(subtopology.repartition_source_topics.iter().map(|topic| &topic.name))
}

/// Iterates over the topics of a copartition group, which are joined and so need the same number of partitions.
/// Yields `None` for an index that is out of range.
fn joined<'a>(
    of: &'a StreamsSubtopology,
    group: &'a StreamsCopartitionGroup,
) -> impl Iterator<Item = Option<&'a String>> {
    let sources = group.source_topics.iter().map(|index| of.source_topics.get(usize::try_from(*index).ok()?));
    let repartitioned =
        |index: &i16| Some(&of.repartition_source_topics.get(usize::try_from(*index).ok()?)?.name);
    sources.chain(group.repartition_source_topics.iter().map(repartitioned))
}

/// Validates the properties of a topology that do not depend on the cluster, and sorts its lists so that
/// equivalent topologies compare equal. The error is a message for the client.
pub(super) fn normalized(mut topology: StreamsTopology) -> Result<StreamsTopology, String> {
    let joins = || {
        topology
            .subtopologies
            .iter()
            .flat_map(|of| of.copartition_groups.iter().map(move |group| joined(of, group)))
    };
    if topology.subtopologies.len() > SUBTOPOLOGIES_MAX
        || topology.topics().count() + joins().map(|it| 1 + it.count()).sum::<usize>() > TOPICS_MAX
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
            .map_err(|why| format!("The topology names a topic that cannot be: {why}"))?;
        if crate::coordinator::internal_topics::CoordinatorTopic::findable().any(|topic| topic.name == name) {
            return Err(format!("A topology cannot use the cluster's own topic {name}."));
        }
    }
    topology.subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    if !topology.subtopologies.is_sorted_by(|a, b| a.subtopology_id < b.subtopology_id) {
        return Err("Two subtopologies have the same id.".to_owned());
    }
    for of in &mut topology.subtopologies {
        if !of.source_topic_regex.is_empty() {
            return Err(
                "A streams group cannot read topics by a pattern: set group.protocol=classic.".to_owned()
            );
        }
        of.repartition_sink_topics.sort();
        of.state_changelog_topics.sort_by(|a, b| a.name.cmp(&b.name));
        for topic in of.state_changelog_topics.iter_mut().chain(&mut of.repartition_source_topics) {
            topic.topic_configs.sort_by(|a, b| a.key.cmp(&b.key));
        }
    }
    Ok(topology)
}

/// The result of resolving a streams topology against the cluster's topics.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The number of tasks of each subtopology, by index.
    pub(super) tasks: Vec<i32>,
    /// The number of partitions that each topic has, or that an internal topic needs, by topic name.
    pub(super) partitions: SortedMap<String, i32>,
    pub(super) missing: Vec<CreatableTopic>,
    pub(super) obstacle: Option<StreamsStatus>,
}

const fn obstacle(status_code: i8, status_detail: String) -> Result<(), StreamsStatus> {
    Err(StreamsStatus { status_code, status_detail })
}

impl Layout {
    pub(super) fn of(topology: &StreamsTopology, image: &MetadataImage) -> Self {
        let (mut layout, all) = (Self::default(), &topology.subtopologies[..]);
        layout.obstacle = layout
            .count_sources(all, image)
            .and_then(|()| layout.count_tasks(all))
            .and_then(|()| layout.find_internal(all, image))
            .err();
        layout
    }

    fn count_sources(
        &mut self,
        all: &[StreamsSubtopology],
        image: &MetadataImage,
    ) -> Result<(), StreamsStatus> {
        let names = || all.iter().flat_map(|of| &of.source_topics);
        self.partitions
            .extend(names().filter_map(|name| Some((name.clone(), image.topic(name)?.partition_count()))));
        let missing: Vec<&str> =
            names().filter(|name| image.topic(name).is_none()).map(String::as_str).collect();
        if missing.is_empty() {
            return Ok(());
        }
        obstacle(
            StreamsStatus::MISSING_SOURCE_TOPICS,
            format!("These source topics do not exist: {}.", missing.join(", ")),
        )
    }

    fn most<'a>(&self, topics: impl Iterator<Item = &'a String>) -> i32 {
        topics.filter_map(|name| self.partitions.get(name)).copied().max().unwrap_or(0)
    }

    /// Computes the partition counts of the repartition topics and the task count of each subtopology. A
    /// repartition topic without an explicit count takes the largest count among the topics that feed it,
    /// unless it is copartitioned with another topic.
    fn count_tasks(&mut self, all: &[StreamsSubtopology]) -> Result<(), StreamsStatus> {
        let mut flexible = SortedSet::new();
        for topic in all.iter().flat_map(|of| &of.repartition_source_topics) {
            self.partitions.insert(topic.name.clone(), topic.partitions.max(0));
            flexible.extend((topic.partitions <= 0).then_some(&topic.name));
        }
        let visits = self.widen(all, &flexible);
        assert!(visits <= all.len(), "no subtopology is visited twice");
        for (of, group) in
            all.iter().flat_map(|of| of.copartition_groups.iter().map(move |group| (of, group)))
        {
            let (free, fixed): (Vec<_>, Vec<_>) =
                joined(of, group).flatten().partition(|name| flexible.contains(name));
            let count = self.most(if fixed.is_empty() { &free } else { &fixed }.iter().copied());
            if fixed.iter().any(|name| self.partitions[*name] != count) {
                let each: Vec<_> =
                    fixed.iter().map(|name| format!("{name} has {}", self.partitions[*name])).collect();
                let why = format!(
                    "Topics that are joined need the same number of partitions: {}.",
                    each.join(", ")
                );
                return obstacle(StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS, why);
            }
            self.partitions.extend(free.into_iter().map(|name| (name.clone(), count)));
        }
        if let Some(name) = flexible.iter().find(|name| self.partitions[**name] == 0) {
            return obstacle(
                StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS,
                format!("No source topic feeds the repartition topic {name}."),
            );
        }
        self.tasks = all.iter().map(|of| self.most(inputs(of))).collect();
        Ok(())
    }

    /// Gives each repartition topic without an explicit partition count (`flexible`) the largest count among
    /// the topics that feed it, directly or indirectly. Topics are processed in descending order of count, so
    /// the first count that reaches a subtopology is final. Returns the number of subtopologies visited.
    fn widen(&mut self, all: &[StreamsSubtopology], flexible: &SortedSet<&String>) -> usize {
        let mut readers = SortedMap::<&String, Vec<usize>>::new();
        for (place, of) in all.iter().enumerate() {
            inputs(of).for_each(|name| readers.entry(name).or_default().push(place));
        }
        // The top of the stack has the largest count. The topics that it feeds are pushed with the same count,
        // so the stack stays sorted.
        let mut waiting: Vec<(i32, &String)> =
            readers.keys().map(|name| (self.partitions[*name], *name)).collect();
        waiting.sort_unstable();
        let (mut is_visited, mut visits) = (vec![false; all.len()], 0);
        while let Some((count, name)) = waiting.pop() {
            for reader in readers.remove(name).unwrap_or_default() {
                if std::mem::replace(&mut is_visited[reader], true) {
                    continue;
                }
                visits += 1;
                for sink in all[reader].repartition_sink_topics.iter().filter(|name| flexible.contains(name))
                {
                    if let Some(known) = self.partitions.get_mut(sink).filter(|known| **known < count) {
                        *known = count;
                        waiting.push((count, sink));
                    }
                }
            }
        }
        visits
    }

    fn find_internal(
        &mut self,
        all: &[StreamsSubtopology],
        image: &MetadataImage,
    ) -> Result<(), StreamsStatus> {
        let mut missing = SortedMap::new();
        for (of, tasks) in all.iter().zip(&self.tasks) {
            for topic in of.repartition_source_topics.iter().chain(&of.state_changelog_topics) {
                let needed = *self.partitions.entry(topic.name.clone()).or_insert(*tasks);
                match image.topic(&topic.name).map(|topic| topic.partition_count()) {
                    None => drop(missing.insert(topic.name.as_str(), creatable(topic, needed))),
                    Some(count) if count == needed => {}
                    Some(count) => {
                        let why = format!(
                            "The internal topic {} has {count} partitions, and needs {needed}.",
                            topic.name
                        );
                        return obstacle(StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS, why);
                    }
                }
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        let names = Vec::from_iter(missing.keys().copied()).join(", ");
        self.missing = missing.into_values().collect();
        obstacle(
            StreamsStatus::MISSING_INTERNAL_TOPICS,
            format!(
                "These internal topics are being created: {names}. If that lasts, the broker's log says why."
            ),
        )
    }
}

fn creatable(topic: &StreamsTopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic
        .topic_configs
        .iter()
        .map(|it| CreatableTopicConfig { name: it.key.clone(), value: Some(it.value.clone()) });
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
    fn a_long_chain_is_laid_out_with_one_visit_of_each_subtopology() {
        // Each subtopology feeds the previous one. The last reads a source with few partitions, and the middle
        // one a source with many.
        let link = |place: usize| StreamsSubtopology {
            source_topics: match place {
                500 => vec!["wide".to_owned()],
                999 => vec!["narrow".to_owned()],
                _ => Vec::new(),
            },
            repartition_source_topics: Vec::from_iter(
                (place < 999).then(|| StreamsTopicInfo { name: format!("r{place}"), ..Default::default() }),
            ),
            repartition_sink_topics: Vec::from_iter(place.checked_sub(1).map(|before| format!("r{before}"))),
            ..Default::default()
        };
        let all: Vec<_> = (0..1000).map(link).collect();
        let mut layout = Layout::default();
        layout.partitions.extend([("wide".to_owned(), 8), ("narrow".to_owned(), 3)]);
        assert_eq!(layout.count_tasks(&all), Ok(()));
        assert_eq!(layout.tasks, [vec![8; 501], vec![3; 499]].concat());

        let flexible: SortedSet<_> = all.iter().flat_map(|of| &of.repartition_sink_topics).collect();
        layout.partitions.extend(flexible.iter().map(|name| ((*name).clone(), 0)));
        assert_eq!(layout.widen(&all, &flexible), all.len());
    }
}
