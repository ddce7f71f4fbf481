//! The checks and warnings of `highwater topic delete` about the topics of mirrors.

use super::controller::{send_if_supported, unexpected};
use super::delete::{loss_reason, only_copies_reason, only_copies_text, request_impact};
use super::deletion_queries::{QueryError, format_level, query, query_mirrors, unchecked_reason};
use super::writable_partitions::{WritablePartition, writable_partitions};
use highwater_core::metadata::{FORMAT_MIRRORS, FORMAT_REDUNDANCY};
use highwater_core::sorted::SortedSet;
use highwater_mirror::deletion::DeletionImpact;
use highwater_mirror::finding::MirrorFinding;
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::promotion_points::PromotionPoints;
use highwater_mirror::readers::{READER_IDLE_TIMEOUT, TopicReader};
use highwater_mirror::status::MirrorStatus;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::subscribers::subscribed_groups;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The longest that the comparison with one source delays a deletion.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a deletion waits for readers to disappear, because a broker may not have noticed a disconnect yet.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const DISCONNECT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Names what [`check_no_consumers`] cannot detect.
pub(super) const UNKNOWN_CONSUMERS: &str = "It is unknown whether a disconnected consumer without a group holds a \
    position here. Restart any such consumer from a valid offset, or it may skip records of the next copy.";

/// What a rollback may do with the records that producers have written to the target.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::cli) enum ProducedRecords {
    Protect,
    Discard,
}

/// What the deletion of mirror topics loses.
#[derive(Default)]
pub(in crate::cli) struct MirrorLosses {
    /// The topics whose offsets the cluster's feature level cannot save.
    unsaved_offsets: Vec<String>,
    /// The copies that may have records that the source no longer has.
    only_copies: Vec<String>,
    /// Why the deletion needs `--force`.
    refusals: Vec<String>,
    /// Why the deletion needs `--discard-produced`.
    discarded_writes: Vec<String>,
    /// Why the topics could not be compared with their sources, although a mirror may protect them.
    unchecked: Option<String>,
    /// The topics whose offsets the cluster saves for their next copy.
    saved_offsets: Vec<String>,
    /// The writable partitions that may have records that were produced here.
    produced: Vec<WritablePartition>,
    /// The topics that deleted mirrors have made writable, and that no mirror compares with the source.
    migrated: PromotionPoints,
    /// The topics that occupy the name of a selected topic, which a mirror copies as soon as they are deleted.
    placeholders: Vec<String>,
    /// The writable topics that a mirror copies again as soon as they are deleted.
    recopied: SortedSet<String>,
    /// The topics that have got more partitions since they became writable, each with its current count.
    grown: Vec<(String, usize)>,
}

impl MirrorLosses {
    /// Assesses the deletion of `topics`. Finds nothing in a cluster that cannot have mirrors.
    pub(in crate::cli) async fn find(client: &Client, topics: &[String]) -> Self {
        let level = format_level(client).await.filter(|level| *level >= FORMAT_MIRRORS);
        let Some(level) = level else { return Self::default() };
        match Self::assess_all(client, topics, level).await {
            Ok(losses) => losses,
            Err(error) => {
                Self { unchecked: unchecked_reason(client, topics, &error).await, ..Self::default() }
            }
        }
    }

    /// Assesses the deletion of `topics`, or fails if the controller does not describe the mirrors.
    async fn assess_all(client: &Client, topics: &[String], level: i16) -> Result<Self, QueryError> {
        let mut losses = Self::default();
        let mut mirrors = query_mirrors(client).await?;
        if level >= FORMAT_REDUNDANCY {
            let mut others = topics.to_vec();
            others.retain(|name| mirrors.iter().flat_map(|it| &it.topics).all(|topic| topic.name != *name));
            losses.migrated = match query(client, &MirrorControlRequest::PromotionPoints(others)).await? {
                MirrorControlReply::PromotionPoints(points) => points,
                _ => return Err(QueryError::Unsupported),
            };
        }
        losses.migrated.assign_to(&mut mirrors);
        for mut status in mirrors.clone() {
            let taken = status.findings().into_iter().filter(MirrorFinding::is_name_taken);
            losses.placeholders.extend(taken.flat_map(|it| it.topics).filter(|name| topics.contains(name)));
            status.topics.retain(|topic| topics.contains(&topic.name));
            if status.topics.is_empty() {
                continue;
            }
            let names = status.topics.iter().map(|topic| topic.name.clone());
            if level < FORMAT_REDUNDANCY {
                losses.unsaved_offsets.extend(names);
            } else {
                losses.saved_offsets.extend(names);
            }
            let impact = assess(client, &status, level).await;
            losses.migrated.retain_uncompared(&mut status, &impact);
            losses.recopied.extend(impact.recopied_topics(&status, &mirrors));
            losses.add_writable(&status, &impact, writable_partitions(client, &status.topics, &impact).await);
            losses
                .refusals
                .extend((!impact.only_copies.is_empty()).then(|| only_copies_reason(&status, &impact)));
            losses.only_copies.extend(impact.only_copies);
        }
        let nothing_confirmed = DeletionImpact::default();
        losses.add_uncompared(
            &writable_partitions(client, &losses.migrated.statuses(), &nothing_confirmed).await,
        );
        Ok(losses)
    }

    /// Protects the `partitions` of migrated topics that no mirror compares with their source, until retention has
    /// passed the point at which they became writable. Afterwards, they are ordinary topics.
    fn add_uncompared(&mut self, partitions: &[WritablePartition]) {
        if partitions.iter().any(WritablePartition::has_unconfirmed_copies) {
            self.refusals.push(uncompared_topics_reason(partitions));
        } else if partitions.iter().any(WritablePartition::has_first_produced) {
            self.discarded_writes.extend(discarded_writes_reason(partitions));
        }
    }

    fn add_writable(
        &mut self,
        status: &MirrorStatus,
        impact: &DeletionImpact,
        partitions: Vec<WritablePartition>,
    ) {
        let at_risk = partitions.iter().filter(|it| it.has_unconfirmed_copies());
        let mut topics = Vec::from_iter(at_risk.map(|it| it.name.topic.clone()));
        topics.dedup();
        self.only_copies.extend_from_slice(&topics);
        if topics.iter().any(|topic| impact.should_protect_writable(status, topic)) {
            // `--force` also deletes the records that were produced here, so the refusal lists them too.
            let lines = partitions.iter().filter_map(WritablePartition::describe_all);
            let advice = format!(
                "The source lacks these records or has not confirmed them. If a node of either cluster is down, repeat \
                 the command once it is back. `highwater consume` saves them:\n      {}",
                Vec::from_iter(lines).join("\n      ")
            );
            self.refusals.push(loss_reason(status, impact, &topics, &advice));
        } else {
            self.discarded_writes.extend(discarded_writes_reason(&partitions));
        }
        self.produced.extend(partitions);
        let grown = status.topics.iter().filter(|it| it.has_added_partitions());
        self.grown.extend(grown.map(|it| (it.name.clone(), it.partitions.len())));
    }

    /// Refuses a deletion that needs `--force` or `--discard-produced`.
    pub(in crate::cli) fn check(&self, produced: ProducedRecords) -> Result<(), CliError> {
        if let Some(reason) = &self.unchecked {
            return Err(CliError::new(format!(
                "nothing is deleted, because {reason}\n  --force deletes without that check"
            )));
        }
        let unaccepted: &[String] =
            if produced == ProducedRecords::Discard { &[] } else { &self.discarded_writes };
        let reasons = [&self.refusals, unaccepted].concat();
        if reasons.is_empty() {
            return Ok(());
        }
        let flag = if self.refusals.is_empty() { "--discard-produced" } else { "--force" };
        Err(CliError::new(format!(
            "nothing is deleted, because a new copy may not bring all records back\n  {}\n  {flag} deletes them anyway",
            reasons.join("\n  ")
        )))
    }

    /// Refuses a deletion while consumers are running.
    pub(in crate::cli) async fn check_consumers(&self, client: &Client) -> Result<(), CliError> {
        let topics =
            self.saved_offsets.iter().chain(self.migrated.names()).chain(&self.placeholders).cloned();
        check_no_consumers(client, &Vec::from_iter(topics)).await
    }

    /// Returns the warnings for the `deleted` topics.
    pub(in crate::cli) fn warnings(mut self, deleted: &[String]) -> Vec<String> {
        self.only_copies.retain(|topic| deleted.contains(topic));
        let records = (!self.only_copies.is_empty()).then(|| only_copies_text(&self.only_copies));
        self.produced.retain(|it| deleted.contains(&it.name.topic));
        self.recopied.retain(|topic| deleted.contains(topic));
        let has_deleted_copy = self.saved_offsets.iter().any(|topic| deleted.contains(topic));
        records
            .into_iter()
            .chain(self.produced.iter().filter_map(WritablePartition::describe_copied))
            .chain(produced_warning(&self.produced))
            .chain(self.grown.iter().filter(|(topic, _)| deleted.contains(topic)).map(partitions_warning))
            .chain(deleted.iter().filter_map(|topic| self.migrated.deletion_warning(topic)))
            .chain(offsets_warning(&self.unsaved_offsets, deleted))
            .chain(recopy_warning(&self.recopied))
            .chain(has_deleted_copy.then(|| UNKNOWN_CONSUMERS.to_owned()))
            .collect()
    }
}

/// Refuses to delete copies that consumers are reading. They would carry their positions over to the next copy, which
/// may have other records at those offsets, and overwrite the restored offsets.
pub(super) async fn check_no_consumers(client: &Client, topics: &[String]) -> Result<(), CliError> {
    for topic in topics {
        let groups = subscribed_groups(client, topic).await?;
        if !groups.is_empty() {
            return Err(CliError::new(format!(
                "nothing is deleted, because these groups still consume {topic}, and could skip records of its next \
                 copy: {}\n  stop their consumers, and repeat this command; --force deletes the topic anyway",
                format_name_list(&groups)
            )));
        }
    }
    let readers = running_readers(client, topics).await.map_err(|error| {
        CliError::new(format!(
            "nothing is deleted, because it is unknown whether consumers are running: {error}\n  repeat this command; \
             --force deletes the topic anyway"
        ))
    })?;
    if readers.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "nothing is deleted, because these clients still fetch, and could skip records of the next copy: {}\n  stop \
         them, and repeat this command; --force deletes the topic anyway\n  a client counts until it disconnects, or \
         has not fetched for {} minutes",
        format_name_list(&Vec::from_iter(readers.iter().map(TopicReader::to_string))),
        READER_IDLE_TIMEOUT.as_secs() / 60
    )))
}

/// Returns the clients that fetch `topics`, with or without a group. A controller of an earlier release reports none.
async fn running_readers(client: &Client, topics: &[String]) -> Result<Vec<TopicReader>, CliError> {
    if topics.is_empty() {
        return Ok(Vec::new());
    }
    let query = MirrorControlRequest::Readers(topics.to_vec());
    let deadline = Instant::now() + DISCONNECT_TIMEOUT;
    loop {
        let readers = match send_if_supported(client, &query).await? {
            Some(MirrorControlReply::Readers(readers)) => readers,
            Some(_) => return Err(unexpected()),
            None => Vec::new(),
        };
        if readers.is_empty() || Instant::now() >= deadline {
            return Ok(readers);
        }
        sleep(DISCONNECT_POLL_INTERVAL).await;
    }
}

/// Has the controller compare the topics in `status` with the source.
async fn assess(client: &Client, status: &MirrorStatus, level: i16) -> DeletionImpact {
    let topics = status.topics.iter().map(|topic| topic.name.clone()).collect();
    let reason = match timeout(COMPARISON_TIMEOUT, request_impact(client, &status.name, topics)).await {
        Ok(Ok(impact)) => return impact,
        // A controller of an earlier release rejects the request.
        Ok(Err(_)) if level < FORMAT_REDUNDANCY => return DeletionImpact::from_status(status),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("it did not respond within {} seconds", COMPARISON_TIMEOUT.as_secs()),
    };
    DeletionImpact::unconfirmed(status, reason)
}

/// Explains a refusal to delete writable topics that have received records, while their migration can be rolled back.
fn discarded_writes_reason(partitions: &[WritablePartition]) -> Option<String> {
    let lines = Vec::from_iter(partitions.iter().filter_map(WritablePartition::describe_produced));
    (!lines.is_empty()).then(|| {
        format!(
            "These records were produced here, so the source lacks them:\n      {}\n    \
             `highwater consume` saves them. If an application derived them from another topic, rewind its group.",
            lines.join("\n      ")
        )
    })
}

/// Explains a refusal to delete migrated topics that have copied records, and that no mirror compares with their source.
fn uncompared_topics_reason(partitions: &[WritablePartition]) -> String {
    format!(
        "These records are in topics that a deleted mirror has copied, and no mirror confirms that the source has them:\n      {}\n    \
         `highwater consume` saves them. For a rollback, create the mirror again without --wait, so that this \
         command can compare them with the source.",
        Vec::from_iter(partitions.iter().filter_map(WritablePartition::describe_all)).join("\n      ")
    )
}

fn partitions_warning((topic, count): &(String, usize)) -> String {
    format!(
        "a new copy of {topic} has only the source's partitions; after its promotion, `highwater topic alter {topic} \
         --partitions {count}` restores the count"
    )
}

fn recopy_warning(topics: &SortedSet<String>) -> Option<String> {
    (!topics.is_empty()).then(|| {
        format!(
            "a mirror copies these topics from the source again, and they are then read-only: {}\n  `highwater mirror \
             create NAME --exclude-topics TOPIC` before a deletion prevents that",
            format_name_list(&Vec::from_iter(topics))
        )
    })
}

fn produced_warning(partitions: &[WritablePartition]) -> Option<String> {
    let lines = Vec::from_iter(partitions.iter().filter_map(WritablePartition::describe_produced));
    (!lines.is_empty()).then(|| {
        format!(
            "a new copy does not bring back the records that were produced here:\n  {}",
            lines.join("\n  ")
        )
    })
}

/// Returns the warning for those `deleted` topics that are `affected`.
fn offsets_warning(affected: &[String], deleted: &[String]) -> Option<String> {
    let topics = Vec::from_iter(deleted.iter().filter(|topic| affected.contains(topic)));
    (!topics.is_empty()).then(|| format!(
            "any offsets that groups committed here in {} are lost, and a new copy gets the source's\n  \
             `highwater group reset-offsets` sets them; after `highwater cluster features upgrade`, deletions save them",
format_name_list(&topics)))
}

#[cfg(test)]
mod tests {
    use super::offsets_warning;

    #[test]
    fn only_deleted_copies_cause_a_warning() {
        let topics = ["orders", "local"].map(str::to_owned);
        assert!(offsets_warning(&topics[..1], &topics).unwrap().contains("in orders are lost"));
        assert_eq!(offsets_warning(&topics[..1], &topics[1..]), None);
    }
}
