//! `highwater group reset-offsets` and `delete` in the web UI.

use super::{Action, ActionOptions, Outcome, Precondition, client, into_result};
use crate::page::Viewer;
use crate::page::advice;
use highwater_core::security::{Operation, Resource};
use highwater_core::sorted::SortedMap;
use highwater_input::{datetime, number};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::delete::delete;
use highwater_operations::groups::destination::Destination;
use highwater_operations::groups::reset::{GroupStatus, Kind, ResetPartition, ResetRequest, reset};
use highwater_operations::offsets::{self, EARLIEST, LATEST, PartitionName, Scope};
use highwater_operations::words::count;
use serde::Deserialize;

#[derive(Deserialize)]
pub(super) struct ResetOffsets {
    group: String,
    /// Has the syntax of `--topic`. `None` selects all topics for which the group has offsets.
    topic: Option<String>,
    to: Flag,
    /// The flag's value. It is text, because JavaScript rounds large numbers.
    #[serde(default)]
    value: String,
}

/// The command-line flag that selects the target offsets.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Flag {
    ToEarliest,
    ToLatest,
    ToOffset,
    ToDatetime,
    ShiftBy,
}

impl ResetOffsets {
    fn destination(&self) -> Result<Destination, CliError> {
        let value = self.value.trim();
        Ok(match self.to {
            Flag::ToEarliest => Destination::Earliest,
            Flag::ToLatest => Destination::Latest,
            Flag::ToOffset => Destination::Offset(number::parse_offset(value).map_err(CliError::usage)?),
            Flag::ToDatetime => Destination::Time(datetime::parse(value).map_err(CliError::usage)?),
            Flag::ShiftBy => Destination::Shift(number::parse_integer(value).map_err(CliError::usage)?),
        })
    }
}

impl Action for ResetOffsets {
    fn authorize_preview(&self, viewer: &Viewer) -> Result<(), CliError> {
        viewer.require(Operation::Read, Resource::group(&self.group))
    }

    fn precondition(&self) -> Option<Precondition<'_>> {
        Some(Precondition::Group(&self.group))
    }

    async fn run(self, viewer: &Viewer, options: &ActionOptions) -> Result<Outcome, CliError> {
        let scope = self.topic.as_deref().map(Scope::parse).transpose().map_err(CliError::usage)?;
        let request = ResetRequest {
            to: self.destination()?,
            group: self.group,
            topics: scope.map(|scope| vec![scope]),
            share: false,
            execute: options.execute,
        };
        let cluster = client(viewer)?;
        let reset = reset(&request, &cluster).await.map_err(advice::for_reset)?;
        // The brokers would still reset the other topics, so the preview must report an unreadable one.
        let unreadable =
            reset.partitions.iter().find(|it| !viewer.allows(Operation::Read, Resource::topic(&it.topic)));
        if !options.execute
            && let Some(ResetPartition { topic, .. }) = unreadable
        {
            return Err(CliError::new(format!(
                "you lack the read permission on topic {topic}: name another topic"
            )));
        }
        let mut warnings = reset.notes;
        let group = &reset.group;
        let text = match ResetEffect::query(&cluster, &reset.partitions).await {
            Ok(effect) => {
                warnings.extend(effect.warnings());
                let verb = if options.execute { "will" } else { "would" };
                let repeated = count(effect.repeated, "record", "records");
                format!("group {group} {verb} read {repeated} again, and skip {}", effect.skipped)
            }
            // The offsets are already committed, so the action has succeeded.
            Err(_) if options.execute => format!("the offsets of group {group} were reset"),
            Err(error) => return Err(error),
        };
        if reset.partitions.iter().any(|it| it.committed_offset.is_none()) {
            warnings.push("partitions in which the group has no offset yet are not counted".to_owned());
        }
        if reset.kind == Kind::Share {
            warnings.push(
                "a share group gets every record from its new offset on, including those that it has already processed"
                    .to_owned(),
            );
        }
        Ok(Outcome { warnings, moves: reset.partitions, ..Outcome::new(text) })
    }
}

/// The numbers of records that a reset affects. A committed offset can lie outside the log, so the distance to the new
/// offset would also count records that nobody can read.
#[derive(Default)]
struct ResetEffect {
    repeated: u64,
    skipped: u64,
    /// Offsets between the committed offset and the start of the log.
    deleted: u64,
    /// Offsets between the end of the log and the committed offset.
    beyond_end: u64,
}

impl ResetEffect {
    async fn query(cluster: &Client, partitions: &[ResetPartition]) -> Result<Self, CliError> {
        let names =
            Vec::from_iter(partitions.iter().map(|reset| PartitionName::new(&reset.topic, reset.partition)));
        let starts = offsets::list(cluster, &names, EARLIEST).await?;
        let ends = offsets::list(cluster, &names, LATEST).await?;
        let distance = |from: i64, to: i64| u64::try_from(to - from).unwrap_or(0);
        let mut effect = Self::default();
        for (name, reset) in names.iter().zip(partitions) {
            let Some(committed) = reset.committed_offset else { continue };
            let start = starts.get(name).copied().unwrap_or(0);
            let end = ends.get(name).copied().unwrap_or(i64::MAX);
            effect.repeated += distance(reset.new_offset, committed.min(end));
            effect.skipped += distance(committed.max(start), reset.new_offset);
            effect.deleted += distance(committed, start);
            effect.beyond_end += distance(end, committed);
        }
        Ok(effect)
    }

    fn warnings(&self) -> impl Iterator<Item = String> {
        let deleted = (self.deleted > 0).then(|| {
            format!(
                "{} already deleted, whatever the new offsets",
                count(self.deleted, "unread record is", "unread records are")
            )
        });
        let beyond_end = (self.beyond_end > 0).then(|| {
            format!(
                "the group had committed {} beyond the end of the log",
                count(self.beyond_end, "offset", "offsets")
            )
        });
        deleted.into_iter().chain(beyond_end)
    }
}

#[derive(Deserialize)]
pub(super) struct Delete {
    group: String,
}

impl Action for Delete {
    fn authorize_preview(&self, viewer: &Viewer) -> Result<(), CliError> {
        viewer.require(Operation::Delete, Resource::group(&self.group))
    }

    fn precondition(&self) -> Option<Precondition<'_>> {
        Some(Precondition::Group(&self.group))
    }

    async fn run(self, viewer: &Viewer, options: &ActionOptions) -> Result<Outcome, CliError> {
        let group = &self.group;
        options.require_confirmation(group)?;
        let cluster = client(viewer)?;
        if options.execute {
            into_result(delete(&cluster, std::slice::from_ref(group), false).await?)?;
            return Ok(Outcome::new(format!("group {group} deleted")));
        }
        let state = GroupStatus::of(&cluster, group).await?;
        if state.kind.is_none() {
            return Err(CliError::not_found(format!("there is no group {group}")));
        }
        if state.has_members() {
            return Err(CliError::new(format!("group {group} has members: stop its consumers first")));
        }
        let mut by_topic: SortedMap<&str, u64> = SortedMap::new();
        for partition in state.offsets.keys() {
            *by_topic.entry(&partition.topic).or_default() += 1;
        }
        // The group may also have offsets for topics that this user cannot see.
        let mut losses = vec![format!("group {group} with all of its offsets")];
        for (topic, partitions) in by_topic {
            losses.push(format!(
                "how far it has read {} of topic {topic}",
                count(partitions, "partition", "partitions")
            ));
        }
        let text = "the records stay, and a consumer that reuses this name starts as a new group";
        Ok(Outcome { losses, ..Outcome::new(text.to_owned()) })
    }
}
