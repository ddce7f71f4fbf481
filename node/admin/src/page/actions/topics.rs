//! `highwater topic create`, `alter`, `trim` and `delete` in the web UI.

use super::{Action, ActionOptions, Outcome, Precondition, client, into_result};
use crate::page::{NameQuery, ReadAccess, Viewer, respond};
use axum::extract::Query;
use axum::response::Response;
use highwater_core::security::{Operation, Resource};
use highwater_operations::CliError;
use highwater_operations::configs::{TOPIC, alter_one, set, unset};
use highwater_operations::groups::lag::duration;
use highwater_operations::offsets::Scope;
use highwater_operations::topics::create::{NewTopics, create};
use highwater_operations::topics::delete::delete;
use highwater_operations::topics::partitions::add_partitions;
use highwater_operations::topics::settings::{Setting, describe};
use highwater_operations::topics::trim::{Before, Trim, trim};
use highwater_operations::topics::unsaved;
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
pub(super) struct Create {
    topic: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    #[serde(default)]
    settings: Vec<(String, String)>,
}

impl Action for Create {
    async fn run(self, viewer: &Viewer, options: &ActionOptions) -> Result<Outcome, CliError> {
        let request = NewTopics {
            topics: vec![self.topic],
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: self.settings,
            if_not_exists: false,
            dry_run: !options.execute,
        };
        let created = into_result(create(&client(viewer)?, &request).await?)?;
        let replicas = created.first().and_then(|topic| usize::try_from(topic.replication_factor?).ok());
        let warnings = request
            .configs
            .iter()
            .filter_map(|(name, value)| min_isr_warning(name, value, replicas?))
            .collect();
        Ok(Outcome {
            warnings,
            ..Outcome::new(created.iter().map(|topic| topic.line(request.dry_run)).collect())
        })
    }
}

/// Responds with all settings of a topic, and the value that each would inherit without an override.
pub(super) async fn settings(ReadAccess(viewer): ReadAccess, Query(topic): Query<NameQuery>) -> Response {
    let settings = async { describe(&client(&viewer)?, &topic.name).await }.await;
    let row = |Setting { name, value, source, inherited, documentation }| json!({ "name": name, "value": value, "source": source, "inherited": inherited, "documentation": documentation });
    respond(settings.map(|all| json!({ "settings": Vec::from_iter(all.into_iter().map(row)) })))
}

#[derive(Deserialize)]
pub(super) struct Alter {
    topic: String,
    /// A setting without a value is inherited again.
    settings: Vec<(String, Option<String>)>,
}

impl Action for Alter {
    fn precondition(&self) -> Option<Precondition<'_>> {
        Some(Precondition::Topic(&self.topic))
    }

    async fn run(self, viewer: &Viewer, options: &ActionOptions) -> Result<Outcome, CliError> {
        let cluster = client(viewer)?;
        // ACLs may allow a user to change the settings but not to read them.
        let current = describe(&cluster, &self.topic).await.unwrap_or_default();
        let mut outcome = Outcome::default();
        let replicas = replication_factor(viewer, &self.topic);
        let mut changes = Vec::new();
        for (name, value) in &self.settings {
            let known = current.iter().find(|setting| setting.name == *name);
            let old = known.and_then(|setting| setting.value.as_deref());
            let new = value.as_deref().or_else(|| known?.inherited.as_deref());
            outcome.losses.extend(loss(name, old, new));
            outcome.warnings.extend(new.and_then(|value| min_isr_warning(name, value, replicas?)));
            let verb = if options.execute { "now has" } else { "would have" };
            outcome.text += &format!("topic {} {verb} {name}={}\n", self.topic, new.unwrap_or("(inherited)"));
            changes.push(value.as_ref().map_or_else(|| unset(name), |value| set(name, value)));
        }
        if !outcome.losses.is_empty() {
            outcome.losses.extend(describe_internal_state(viewer, &self.topic));
            options.require_confirmation(&self.topic)?;
        }
        alter_one(&cluster, (TOPIC, &self.topic), changes, !options.execute).await?;
        Ok(outcome)
    }
}

/// Returns the lowest replica count of a topic's partitions, if the user may see it.
fn replication_factor(viewer: &Viewer, topic: &str) -> Option<usize> {
    if !viewer.can_describe_topic(topic) {
        return None;
    }
    let image = viewer.node().ok()?.image();
    image.topic(topic)?.partitions.values().map(|state| state.replicas.len()).min()
}

/// Warns if a setting requires more in-sync replicas than the topic has replicas.
fn min_isr_warning(name: &str, value: &str, replicas: usize) -> Option<String> {
    let required: usize = value.trim().parse().ok()?;
    (name == "min.insync.replicas" && required > replicas).then(|| {
        format!(
            "`{name}={required}` exceeds the replication factor of {replicas}, so the topic can never have that many \
             in-sync replicas; lower the setting, or add replicas"
        )
    })
}

/// Describes the records that the brokers may delete after a setting changes. Assumes the worst for an unknown value.
fn loss(name: &str, old: Option<&str>, new: Option<&str>) -> Option<String> {
    // A negative value means unlimited.
    let limit =
        |text: Option<&str>| Some(u64::try_from(text?.trim().parse::<i64>().ok()?).unwrap_or(u64::MAX));
    let shrinks = limit(new).unwrap_or(0) < limit(old).unwrap_or(u64::MAX);
    let gains = |keyword: &str| {
        let has_keyword = |text: &str| text.to_ascii_lowercase().contains(keyword);
        new.is_none_or(has_keyword) && !old.is_some_and(has_keyword)
    };
    let amount = new.unwrap_or("the inherited number of");
    // Use larger units, because a missing zero is easy to overlook in milliseconds.
    let age = match limit(new) {
        Some(ms @ ..1000) => format!("{ms} ms"),
        Some(ms) => duration(Some(ms as f64 / 1000.0)),
        None => name.to_owned(),
    };
    Some(match name {
        "retention.ms" if shrinks => format!("records that are older than {age}"),
        "retention.bytes" if shrinks => format!("the oldest records of each partition above {amount} bytes"),
        "delete.retention.ms" if shrinks => format!("tombstones, {age} after their compaction"),
        "min.compaction.lag.ms" if shrinks => format!("replaced records that are older than {age}"),
        "cleanup.policy" if gains("compact") => "all but the newest record of each key".to_owned(),
        "cleanup.policy" if gains("delete") => "records beyond retention.ms or retention.bytes".to_owned(),
        "remote.storage.enable" if gains("false") => "records that only the object store has".to_owned(),
        _ => return None,
    })
}

#[derive(Deserialize)]
pub(super) struct AddPartitions {
    topic: String,
    /// The new total number of partitions.
    partitions: i32,
}

impl Action for AddPartitions {
    fn precondition(&self) -> Option<Precondition<'_>> {
        Some(Precondition::Topic(&self.topic))
    }

    async fn run(self, viewer: &Viewer, options: &ActionOptions) -> Result<Outcome, CliError> {
        let Self { topic, partitions } = self;
        add_partitions(&client(viewer)?, &topic, partitions, !options.execute).await?;
        let verb = if options.execute { "now has" } else { "would have" };
        let warning = "partitions cannot be removed again, and new records may go to another partition than older \
                       ones with the same key";
        Ok(Outcome {
            warnings: vec![warning.to_owned()],
            ..Outcome::new(format!("topic {topic} {verb} {partitions} partitions"))
        })
    }
}

#[derive(Deserialize)]
pub(super) struct Empty {
    topic: String,
}

impl Action for Empty {
    fn authorize_preview(&self, viewer: &Viewer) -> Result<(), CliError> {
        viewer.require(Operation::Delete, Resource::topic(&self.topic))
    }

    fn precondition(&self) -> Option<Precondition<'_>> {
        Some(Precondition::Topic(&self.topic))
    }

    async fn run(self, viewer: &Viewer, options: &ActionOptions) -> Result<Outcome, CliError> {
        options.require_confirmation(&self.topic)?;
        let trimmed =
            trim(&client(viewer)?, &all_partitions(&self.topic), Before::End, options.execute, options.force)
                .await?;
        let unsaved_loss = trimmed.unsaved.describe();
        if options.execute {
            let suffix = unsaved_loss.map(|loss| format!("; {loss}")).unwrap_or_default();
            return Ok(Outcome::new(format!("deleted {}{suffix}", trimmed.loss())));
        }
        let image = viewer.node()?.image();
        if image.topic(&self.topic).is_some_and(|topic| image.mirrors().role_of(topic.id).is_some()) {
            return Err(CliError::new(
                "a mirror writes this topic, so it cannot be emptied before `highwater mirror promote`",
            ));
        }
        let text = "the topic keeps its partitions and settings, and its offsets are not reset";
        let warnings = Vec::from_iter(unsaved_loss);
        Ok(Outcome { losses: vec![all_records(&trimmed)], warnings, ..Outcome::new(text.to_owned()) })
    }
}

#[derive(Deserialize)]
pub(super) struct Delete {
    topic: String,
}

impl Action for Delete {
    fn authorize_preview(&self, viewer: &Viewer) -> Result<(), CliError> {
        if viewer.allows(Operation::Delete, Resource::CLUSTER) {
            return Ok(());
        }
        viewer.require(Operation::Delete, Resource::topic(&self.topic))
    }

    fn precondition(&self) -> Option<Precondition<'_>> {
        Some(Precondition::Topic(&self.topic))
    }

    async fn run(self, viewer: &Viewer, options: &ActionOptions) -> Result<Outcome, CliError> {
        let topic = &self.topic;
        options.require_confirmation(topic)?;
        let cluster = client(viewer)?;
        let topics = std::slice::from_ref(topic);
        let unsaved = unsaved::find(&cluster, topics, options.execute).await;
        unsaved.check(options.force)?;
        let unsaved_loss = unsaved.describe();
        if options.execute {
            into_result(delete(&cluster, topics, false).await?)?;
            let suffix = unsaved_loss.map(|loss| format!("; {loss}")).unwrap_or_default();
            return Ok(Outcome::new(format!("topic {topic} deleted{suffix}")));
        }
        // A topic whose leaders are down can be deleted, too.
        let records = match Trim::plan(&cluster, &all_partitions(topic), Before::End).await {
            Ok(plan) => all_records(&plan),
            Err(error) => format!("all records of topic {topic}, which cannot be counted: {error}"),
        };
        let mut losses = Vec::from_iter(describe_internal_state(viewer, topic));
        losses.extend([records, "its settings, and every group's offsets in it".to_owned()]);
        Ok(Outcome { losses, warnings: Vec::from_iter(unsaved_loss), ..Outcome::default() })
    }
}

/// Describes the cluster state that an internal topic stores. Returns `None` for other topics.
fn describe_internal_state(viewer: &Viewer, name: &str) -> Option<String> {
    let is_internal =
        viewer.can_describe_topic(name) && viewer.node().ok()?.image().topic(name)?.is_internal();
    let state = match name {
        "__consumer_offsets" => "the offsets of all consumer groups in all topics",
        "__share_group_state" => "the progress of all share groups in all topics",
        "__transaction_state" => "all transactions",
        "__schemas" => "all schemas, without which records cannot be decoded",
        _ => "what its brokers keep in this topic",
    };
    is_internal.then(|| format!("the cluster's own state: {state}"))
}

fn all_partitions(topic: &str) -> Scope {
    Scope { topic: topic.to_owned(), partitions: Vec::new() }
}

fn all_records(plan: &Trim) -> String {
    match plan.records {
        0 => format!("records that arrive until you confirm; topic {} has none now", plan.topic),
        _ => format!("{}, and those that arrive until you confirm", plan.loss()),
    }
}
