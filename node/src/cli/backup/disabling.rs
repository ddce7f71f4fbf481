//! The warnings for a change of settings that turns backups or a topic's tiering off.

use highwater_command_support::alter::{BROKER, TOPIC};
use highwater_command_support::waiting::format_name_list;
use highwater_core::config::{ConfigSource, REMOTE_STORAGE};
use highwater_core::ids::BrokerId;
use highwater_core::time::Timestamp;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::{self, Scope};
use highwater_operations::topics::partitions::resolve_scopes;
use highwater_operations::topics::settings;
use highwater_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
    IncrementalAlterConfigsRequestAlterableConfig,
};
use std::time::Duration;
use tokio::time::timeout;

const BACKUP: &str = "highwater.tiering.backup";

/// The ListOffsets timestamp that asks for the first offset on the leader's disk (KIP-405).
const EARLIEST_LOCAL: Timestamp = Timestamp(-4);

/// The longest that each query delays the change.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a warning if `changes`, which are not applied yet, turn backups off on `broker`, or on all brokers.
pub(in crate::cli) async fn warning(
    client: &Client,
    broker: Option<BrokerId>,
    changes: &[IncrementalAlterConfigsRequestAlterableConfig],
) -> Option<String> {
    let new_value = changes.iter().find(|change| change.name == BACKUP)?.value.as_deref();
    if is_true(new_value) {
        return None;
    }
    // A user who may not read the setting still gets the warning.
    if let Ok(Some(current)) = timeout(QUERY_TIMEOUT, current_setting(client, broker)).await {
        let layer =
            if broker.is_some() { ConfigSource::DynamicBroker } else { ConfigSource::DynamicDefaultBroker }
                as i8;
        let inherited = current.synonyms.iter().find(|synonym| synonym.source > layer);
        let stays_on =
            new_value.is_none() && inherited.is_some_and(|synonym| is_true(synonym.value.as_deref()));
        if stays_on || !is_true(current.value.as_deref()) {
            return None;
        }
    }
    let topics = match timeout(QUERY_TIMEOUT, untiered_topics(client)).await {
        Ok(Some(names)) if !names.is_empty() => format!(": {}", format_name_list(&names)),
        _ => String::new(),
    };
    let scope = broker.map(|id| format!(" in the partitions that broker {id} leads")).unwrap_or_default();
    Some(format!(
        "with {BACKUP}=false, the next backup drops all records of untiered topics{scope}{topics}\n  \
         earlier backups keep them for highwater.tiering.delete.delay.ms, and {BACKUP}=true uploads them again\n  \
         to pause a topic's uploads and keep its backup, set remote.log.copy.disable=true on the topic instead"
    ))
}

/// Returns a warning if `changes`, which are not applied yet, delete records of `topic` by turning its tiering off.
pub(in crate::cli) async fn tiering_warning(
    client: &Client,
    topic: &str,
    changes: &[IncrementalAlterConfigsRequestAlterableConfig],
) -> Option<String> {
    let new_value = changes.iter().find(|change| change.name == REMOTE_STORAGE)?.value.as_deref();
    if is_true(new_value) {
        return None;
    }
    if let Ok(Ok(settings)) = timeout(QUERY_TIMEOUT, settings::describe(client, topic)).await {
        let current = settings.iter().find(|setting| setting.name == REMOTE_STORAGE)?;
        if !is_true(current.value.as_deref()) || is_true(new_value.or(current.inherited.as_deref())) {
            return None;
        }
    }
    let lost = match timeout(QUERY_TIMEOUT, store_only_ranges(client, topic)).await {
        Ok(Ok(ranges)) if ranges.is_empty() => return None,
        Ok(Ok(ranges)) => ranges.join(", "),
        _ => "their offsets could not be read".to_owned(),
    };
    Some(format!(
        "turning tiering off deletes the records that only the object store has: {lost}\n  \
         `highwater restore URL --topic {topic} --as NEW --download --set {REMOTE_STORAGE}=false` copies them to an \
         untiered topic\n  \
         after the change, add --at with the time of an earlier backup, within highwater.tiering.delete.delay.ms"
    ))
}

/// Describes the offsets of each partition that its leader's disk lacks.
async fn store_only_ranges(client: &Client, topic: &str) -> Result<Vec<String>, CliError> {
    let partitions =
        resolve_scopes(client, &[Scope { topic: topic.to_owned(), partitions: Vec::new() }]).await?;
    let starts = offsets::list(client, &partitions, offsets::EARLIEST).await?;
    let local_starts = offsets::list(client, &partitions, EARLIEST_LOCAL).await?;
    let ranges = partitions.iter().filter_map(|name| match starts.get(name).zip(local_starts.get(name)) {
        Some((start, local)) => (start < local).then(|| format!("{name} (offsets {start} to {})", local - 1)),
        None => Some(format!("{name} (unknown offsets)")),
    });
    Ok(ranges.collect())
}

fn is_true(value: Option<&str>) -> bool {
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

fn resource(resource_type: i8, resource_name: String, setting: &str) -> DescribeConfigsResource {
    DescribeConfigsResource {
        resource_type,
        resource_name,
        configuration_keys: Some(vec![setting.to_owned()]),
    }
}

/// Reads `highwater.tiering.backup`. The result lists its synonyms (KIP-226) from highest to lowest precedence,
/// which is the ascending order of their `ConfigSource` values.
async fn current_setting(client: &Client, broker: Option<BrokerId>) -> Option<DescribeConfigsResourceResult> {
    let id = broker.or_else(|| client.brokers().into_keys().next())?;
    let resources = vec![resource(BROKER, id.0.to_string(), BACKUP)];
    let request = DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() };
    client.send_to(id, &request).await.ok()?.results.pop()?.configs.pop()
}

async fn untiered_topics(client: &Client) -> Option<Vec<String>> {
    let topics = client.refresh(None).await.ok()?.topics.into_iter().filter(|topic| !topic.is_internal);
    let resources = topics.filter_map(|topic| Some(resource(TOPIC, topic.name?, REMOTE_STORAGE))).collect();
    let mut results =
        client.send(&DescribeConfigsRequest { resources, ..Default::default() }).await.ok()?.results;
    results.retain(|topic| topic.configs.iter().any(|tiered| !is_true(tiered.value.as_deref())));
    Some(results.into_iter().map(|topic| topic.resource_name).collect())
}
