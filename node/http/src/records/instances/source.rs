//! An instance's subscription or manual assignment, and its resolution against the current metadata.

use crate::records::Gateway;
use crate::records::caller::Caller;
use highwater_core::ids::{TopicId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::pattern::{Pattern, PatternLimits};
use highwater_core::security::{Operation, Resource};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_rest::instances::{NamedPartition, TopicSubscription, fencing};
use highwater_rest::{RestApiError, RestErrorCode};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time after which pattern matching yields its worker.
const TIME_SLICE: Duration = Duration::from_millis(5);

/// The permissions that a consumer needs on its group and topics. The first implies the second, unless an ACL
/// denies it.
pub(super) const READ_OPERATIONS: [Operation; 2] = [Operation::Read, Operation::Describe];

pub(super) enum Source {
    Nothing,
    Partitions(Vec<NamedPartition>),
    Topics(SortedSet<String>),
    Pattern(PatternMatches),
}

/// The topics that a pattern matches. The coordinator cannot find them, because it does not know the user.
pub(super) struct PatternMatches {
    pattern: String,
    topics: SortedSet<String>,
    /// The last metadata image whose topics were all matched against the pattern.
    seen: Option<Arc<MetadataImage>>,
}

impl Source {
    pub(super) fn of(topics: &TopicSubscription) -> Self {
        match topics {
            TopicSubscription::Named(names) => Self::Topics(names.iter().cloned().collect()),
            TopicSubscription::Matching(pattern) => Self::Pattern(PatternMatches {
                pattern: pattern.clone(),
                topics: SortedSet::new(),
                seen: None,
            }),
        }
    }

    pub(super) const fn is_subscription(&self) -> bool {
        matches!(self, Self::Topics(_) | Self::Pattern(_))
    }

    /// Refuses a caller who may not read a topic that it has named.
    pub(super) fn check(&self, caller: &Caller) -> Result<(), RestApiError> {
        match self {
            Self::Nothing | Self::Pattern(_) => Ok(()),
            Self::Partitions(named) => named.iter().try_for_each(|it| caller.check_read(&it.topic)),
            Self::Topics(names) => names.iter().try_for_each(|name| caller.check_read(name)),
        }
    }

    /// The subscribed topics that the caller may read.
    pub(super) async fn topics(
        &mut self,
        gateway: &Gateway,
        caller: &Caller,
    ) -> Result<Vec<String>, RestApiError> {
        let topics = match self {
            Self::Nothing | Self::Partitions(_) => return Ok(Vec::new()),
            Self::Topics(names) => &*names,
            Self::Pattern(matches) => {
                Box::pin(matches.update(gateway, caller)).await?;
                &matches.topics
            }
        };
        Ok(topics.iter().filter(|name| may_read(caller, name)).cloned().collect())
    }
}

impl PatternMatches {
    /// Matches the new topics. A compiled pattern may take a megabyte, so the instance does not retain it.
    async fn update(&mut self, gateway: &Gateway, caller: &Caller) -> Result<(), RestApiError> {
        let image = gateway.node.image();
        if self.seen.as_ref().is_some_and(|seen| seen.offset() == image.offset()) {
            return Ok(());
        }
        self.topics.retain(|name| image.topic(name).is_some());
        let is_new = |name: &str| self.seen.as_ref().is_none_or(|seen| seen.topic(name).is_none());
        let mut names: Vec<Arc<str>> = image
            .topics()
            .filter(|topic| !topic.is_internal() && is_new(&topic.name))
            .map(|topic| topic.name.clone())
            .collect();
        if self.seen.is_none() || !names.is_empty() {
            let text = self.pattern.clone();
            let compiled =
                gateway.offload_for(caller, move || Pattern::compile(&text, PatternLimits::FILTER)).await?;
            let invalid = |error| {
                RestApiError::new(
                    RestErrorCode::Invalid,
                    format!("topic_pattern is not a usable regular expression: {error}"),
                )
            };
            let pattern = Arc::new(compiled.map_err(invalid)?);
            while !names.is_empty() {
                let pattern = pattern.clone();
                let (found, rest) =
                    gateway.offload_for(caller, move || (match_some(&pattern, &mut names), names)).await?;
                self.topics.extend(found);
                names = rest;
            }
        }
        self.seen = Some(image);
        Ok(())
    }
}

/// The id that each topic had when records of a partition were last returned. Clients know topics only by name.
#[derive(Default)]
pub(super) struct ConsumedTopicIds(SortedMap<NamedPartition, TopicId>);

impl ConsumedTopicIds {
    pub(super) fn record(&mut self, image: &MetadataImage, named: &NamedPartition, topic: TopicId) {
        /// Deleted topics are forgotten whenever the map has grown to a multiple of this.
        const PRUNING_STEP: usize = 4096;
        let is_new = self.0.insert(named.clone(), topic).is_none();
        if is_new && self.0.len().is_multiple_of(PRUNING_STEP) {
            self.0.retain(|named, _| image.topic(&named.topic).is_some());
        }
    }

    /// Whether the client's offsets in this partition are those of an earlier topic.
    pub(super) fn is_outdated(&self, named: &NamedPartition, present: TopicId) -> bool {
        !fencing::is_same_topic(self.0.get(named).copied(), present)
    }
}

/// Removes names for one time slice, and returns those that match.
fn match_some(pattern: &Pattern, names: &mut Vec<Arc<str>>) -> Vec<String> {
    let started_at = Instant::now();
    let mut found = Vec::new();
    while started_at.elapsed() < TIME_SLICE
        && let Some(name) = names.pop()
    {
        if pattern.matches(&name) {
            found.push(name.to_string());
        }
    }
    found
}

pub(super) fn check_group(caller: &Caller, group: &str) -> Result<(), RestApiError> {
    READ_OPERATIONS.into_iter().try_for_each(|operation| caller.check(operation, Resource::group(group)))
}

/// As [`Caller::check_read`], without logging a denial.
pub(super) fn may_read(caller: &Caller, topic: &str) -> bool {
    READ_OPERATIONS.into_iter().all(|operation| caller.is_allowed(operation, Resource::topic(topic)))
}

pub(super) fn resolve(image: &MetadataImage, named: &NamedPartition) -> Result<TopicPartition, RestApiError> {
    let NamedPartition { topic: name, index } = named;
    let Some(topic) = image.topic(name) else {
        return Err(RestApiError::new(
            RestErrorCode::TopicNotFound,
            format!("There is no topic {name}. GET /topics lists them."),
        ));
    };
    if index.0 >= topic.partition_count() {
        let message = format!(
            "The topic {name} has no partition {index}. Its last one is {}.",
            topic.partition_count() - 1
        );
        return Err(RestApiError::new(RestErrorCode::PartitionNotFound, message));
    }
    Ok(TopicPartition { topic_id: topic.id, partition: *index })
}

/// Returns `None` if the topic was deleted, or is not in the local metadata yet.
pub(super) fn name_of(image: &MetadataImage, at: TopicPartition) -> Option<NamedPartition> {
    image
        .topic_by_id(at.topic_id)
        .map(|topic| NamedPartition { topic: topic.name.to_string(), index: at.partition })
}
