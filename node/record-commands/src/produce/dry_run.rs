//! The checks of `produce --dry-run`, which predict whether the broker would accept the records.

use super::limit::{rejection_advice, single_batch};
use highwater_command_support::output::note;
use highwater_core::batch::{self, Codec, ValidationRules};
use highwater_core::client::producer::NewRecord;
use highwater_core::config::{ConfigLayers, ConfigMap, TopicConfig};
use highwater_core::ids::TopicId;
use highwater_core::metadata::is_read_only;
use highwater_core::security::Operation;
use highwater_operations::client::Client;
use highwater_operations::{CliError, permissions};

/// Validates records with the broker's own rules for a topic.
pub(super) struct DryRun {
    rules: ValidationRules,
}

impl DryRun {
    /// Checks that the user may write to `topic`. Kafka's defaults replace the `settings` that the user may not read.
    pub(super) async fn new(cluster: &Client, topic: &str, settings: &ConfigMap) -> Result<Self, CliError> {
        permissions::check_topics(cluster, &[topic.to_owned()], Operation::Write).await?;
        let metadata = cluster.topic(topic).await.map_err(|error| CliError::of_topic(topic, &error))?;
        if is_read_only(topic, TopicId(metadata.id.0)) {
            return Err(CliError::new(format!(
                "only the brokers write to the internal topic {topic}; choose another topic"
            )));
        }
        if settings.is_empty() {
            note(format!(
                "the settings of {topic} cannot be read, so the records are checked against Kafka's defaults"
            ));
        }
        let none = &ConfigMap::new();
        let config = TopicConfig::resolve(
            &ConfigLayers { dynamic: none, dynamic_default: none, static_config: none },
            settings,
        );
        Ok(Self { rules: config.batch_rules(highwater_os::wall_time()) })
    }

    pub(super) fn check(&self, record: &NewRecord, codec: Codec) -> Result<(), CliError> {
        let rules = ValidationRules { now: highwater_os::wall_time(), ..self.rules };
        batch::validate(single_batch(record, codec), &rules)
            .map(drop)
            .map_err(|error| CliError::new(format!("{error}{}", rejection_advice(error.code()))))
    }
}
