//! Refuses records that contradict what the topic's other clients do: plain data where readers expect a schema, and
//! keys that murmur2 would separate from their earlier records.
//!
//! A user who may not read the topic or its subjects gets no such check.

use super::ProduceArgs;
use super::schemas::Encoders;
use highwater_core::client::producer::NewRecord;
use highwater_core::config::ConfigMap;
use highwater_core::security::Operation;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::permissions::is_denied_on_topic;
use highwater_records::codec::{DataFormat, RecordPart};
use highwater_records::sample::TopicSample;
use highwater_registry_client::{Deleted, subject};
use std::time::Duration;

/// A registry that does not respond must not block writes that need no schema.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(3);

/// What the topic looked like before the command's first record.
pub(super) struct Conventions {
    /// Each part that the flags leave unencoded although its readers expect a schema, with a name for that schema.
    schemas: Vec<(RecordPart, String)>,
    /// Why murmur2 must not place a key.
    placement_conflict: Option<String>,
}

impl Conventions {
    pub(super) async fn read(
        args: &ProduceArgs,
        cluster: &Client,
        settings: &ConfigMap,
        encoders: &Encoders,
    ) -> Result<Self, CliError> {
        let is_plain = |part| {
            encoders.schema(part).is_none()
                && matches!(
                    encoders.options.format(part),
                    DataFormat::Auto | DataFormat::Text | DataFormat::Json
                )
        };
        let needs_subjects = is_plain(RecordPart::Value) || (is_plain(RecordPart::Key) && args.has_keys());
        let subjects = match args.schemas.registry.registry(&args.connect, cluster) {
            Ok(registry) if needs_subjects => registry
                .with_request_timeout(REGISTRY_TIMEOUT)
                .subjects(Deleted::Hidden)
                .await
                .unwrap_or_default(),
            _ => Vec::new(),
        };
        let subject_of = |part| subject::find_for_topic(&subjects, &args.topic, part);
        let mut schemas =
            Vec::from_iter([RecordPart::Key, RecordPart::Value].into_iter().filter_map(|part| {
                is_plain(part).then_some((part, format!("the subject {}", subject_of(part)?)))
            }));

        let topic =
            cluster.topic(&args.topic).await.map_err(|error| CliError::of_topic(&args.topic, &error))?;
        let may_have_schema = is_plain(RecordPart::Value) && !subjects.is_empty() && schemas.is_empty();
        let is_compacted = settings.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        let uses_default_hash =
            args.partition.is_none() && args.key_hash.is_none() && topic.partitions.len() > 1;
        let needs_placement = args.has_keys() && uses_default_hash && (is_compacted || args.empty_as_null);
        let mut placement_conflict = None;
        if (may_have_schema || needs_placement)
            && !is_denied_on_topic(cluster, &args.topic, Operation::Read).await
        {
            let time_limit =
                if needs_placement { TopicSample::TIME_LIMIT } else { TopicSample::SHORT_TIME_LIMIT };
            let sample = TopicSample::read(cluster.clone(), &topic, None, time_limit).await;
            if needs_placement {
                placement_conflict = TopicSample::placement_conflict(&sample);
            }
            if may_have_schema && let Some(id) = sample.unwrap_or_default().value_schema() {
                schemas.push((RecordPart::Value, format!("schema {id} in its newest records")));
            }
        }
        Ok(Self { schemas, placement_conflict })
    }

    /// Checks an encoded record. Without a `partition`, the producer hashes its key with murmur2.
    pub(super) fn check(&self, record: &NewRecord, partition: Option<i32>) -> Result<(), CliError> {
        if let Some((part, schema)) =
            self.schemas.iter().find(|(part, _)| subject::lacks_schema_id(record, *part))
        {
            let name = part.name();
            let flag = super::schemas::subject_flag(*part);
            return Err(CliError::new(format!(
                "its {name} has no schema, but the topic has {schema}, whose readers would fail\n  \
                 {flag} SUBJECT encodes JSON; --{name}-format raw sends the bytes as they are"
            )));
        }
        match &self.placement_conflict {
            Some(conflict) if partition.is_none() && record.key.is_some() => Err(CliError::new(format!(
                "it may miss the partition of its key. {conflict}\n  \
                 name the producers' hash with --key-hash crc32 or --key-hash murmur2. If partitions were added, no hash \
                 finds an older key: `highwater consume TOPIC --key-contains KEY --json` shows the value for --partition"
            ))),
            _ => Ok(()),
        }
    }
}
