//! Compares the settings of the backed-up cluster with those of the new cluster during a restore. A backup
//! restores the dynamic settings, but the nodes' configuration files may differ, and weaker defaults could lose
//! data.

use super::restore::ALL_RECORDS_EXPIRED;
use super::{ApiError, Controller, PlanContext};
use crate::config::agreed::{AGREED_SETTINGS, AgreedSetting};
use crate::config::{ConfigLayers, ConfigMap, TopicConfig, parse_long, validate_topic};
use crate::ids::TopicId;
use crate::metadata::restoration::{RestoreConditions, RestorePayload, RestoredTopic};
use crate::metadata::topic_defaults::inherited_settings;
use crate::metadata::{ConfigResource, MetadataImage, topic_name};
use crate::tier::ManifestPointer;
use highwater_protocol::ErrorCode;

const COMPACTION_LAG_MIN: &str = "min.compaction.lag.ms";
const COMPACTION_LAG_MAX: &str = "max.compaction.lag.ms";

/// The settings that decide which records are retained, as pairs of the broker-level name and the topic-level
/// name.
const RETENTION_SETTINGS: [(&str, &str); 5] = [
    ("log.retention.ms", "retention.ms"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.cleanup.policy", "cleanup.policy"),
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
];

/// The topic settings that limit which records producers may write. A larger value accepts more.
const RECORD_LIMITS: [&str; 4] = [
    "max.message.bytes",
    "max.decompressed.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
];

/// The topic settings that change the records which consumers receive.
const RECORD_FORMATS: [&str; 2] = ["message.timestamp.type", "compression.type"];

/// The name of the broker setting for the retention of committed offsets. A lower value in the new cluster
/// makes restored groups lose their offsets, and no topic setting can override it.
const OFFSETS_RETENTION: &str = "offsets.retention.minutes";

/// A broker setting whose value in the backed-up cluster was safer than in the new cluster, or selected a
/// different cleanup policy.
struct WeakerSetting {
    name: &'static str,
    old: String,
    new: String,
}

/// The result of comparing the backed-up cluster's broker defaults with the new cluster's. It holds notes for
/// the operator, and the old defaults that restored topics keep.
#[derive(Default)]
pub(super) struct SettingsComparison {
    /// The old defaults to keep, under their topic-level names.
    pinned: Vec<(&'static str, String)>,
    pub(super) notes: Vec<String>,
}

impl Controller {
    /// Compares this cluster's broker defaults with those of the backed-up cluster. Call it after adding the
    /// backup's dynamic settings.
    ///
    /// Rejects the restore if there are `weaknesses` in access control, or if a cluster's committed offsets would
    /// expire sooner. With `--allow-weaker-settings`, these only produce notes for the operator.
    pub(super) fn compare_with_backup(
        &self,
        context: PlanContext<'_>,
        restoration: &RestorePayload,
        weaknesses: Vec<String>,
    ) -> Result<SettingsComparison, ApiError> {
        let RestoreConditions { old_defaults, allow_weaker_settings, .. } = &restoration.conditions;
        let static_config = self.latest.with_agreed_values(context.static_config);
        let layers = self.latest.layers(context.node, &static_config);
        let mut comparison = SettingsComparison::default();
        let mut weaker = Vec::new();
        for setting in AGREED_SETTINGS {
            let Some(old) = old_defaults.get(setting.name).filter(|old| setting.is_valid_value(old)) else {
                continue;
            };
            let (old, new) = (setting.safer_value(old, old), setting.effective_value(&layers));
            let is_other_policy = setting.name == "log.cleanup.policy" && old != new;
            if is_other_policy || setting.safer_value(&old, &new) != new {
                let retention = RETENTION_SETTINGS.iter().find(|(name, _)| *name == setting.name);
                comparison.pinned.extend(retention.map(|(_, name)| (*name, old.clone())));
                weaker.push(WeakerSetting { name: setting.name, old, new });
            }
        }
        if restoration.generation.is_some() {
            comparison.compare_topic_defaults(old_defaults, &self.latest.topic_defaults());
        }
        let mut blocking = weaknesses;
        let cluster_wide = if restoration.generation.is_some() { &weaker[..] } else { &[] };
        for WeakerSetting { name, old, new } in cluster_wide {
            let difference = describe_difference(name, old, new);
            if *name == OFFSETS_RETENTION {
                blocking.push(format!("{difference} Idle groups would lose their offsets."));
            } else if RETENTION_SETTINGS.iter().all(|(broker_name, _)| broker_name != name) {
                comparison.notes.push(difference);
            }
        }
        if !blocking.is_empty() && !allow_weaker_settings {
            let advice = if restoration.generation.is_some() {
                "Give this cluster the old settings and ACLs, or accept that with --allow-weaker-settings."
            } else {
                "To restore the topic with weaker protection, add --allow-weaker-settings."
            };
            let mut message = format!("{} {advice}", blocking.join(" "));
            // The operator should learn of both obstacles in one attempt.
            let has_expired = |topic| restoration.conditions.has_only_expired_records(topic);
            if restoration.generation.is_none() && restoration.topics.iter().any(has_expired) {
                message = format!("{message} {ALL_RECORDS_EXPIRED}");
            }
            return Err(ApiError::new(ErrorCode::PolicyViolation, message));
        }
        comparison.notes.extend(blocking.into_iter().map(|weakness| format!("Warning: {weakness}")));
        Ok(comparison)
    }
}

fn describe_difference(name: &str, old: &str, new: &str) -> String {
    format!("The old cluster had {name}={old}, and this one has {new}.")
}

impl MetadataImage {
    /// Returns the effective values of the settings that decide which records `topic` retains, in normalized form.
    pub fn retention_settings(&self, topic: TopicId) -> ConfigMap {
        let defaults = self.known_defaults();
        let overrides = self.config(&ConfigResource::Topic(topic));
        ConfigMap::from_iter(retention_rules().map(|(name, rule)| {
            let value = overrides
                .get(name)
                .map_or_else(|| rule.static_value(&defaults), |value| rule.safer_value(value, value));
            (name.to_owned(), value)
        }))
    }

    /// Returns the overrides that `topic` needs to also retain every record that its settings in `other` retain.
    pub fn safer_retention(&self, other: &Self, topic: TopicId) -> ConfigMap {
        let [own, others] = [self, other].map(|image| image.retention_settings(topic));
        let safer = retention_rules()
            .map(|(name, rule)| (name.to_owned(), rule.safer_value(&own[name], &others[name])));
        let mut overrides = ConfigMap::from_iter(safer.filter(|(name, value)| own[name] != *value));
        if overrides.contains_key(COMPACTION_LAG_MIN) {
            // The topic's own maximum may be below the new minimum.
            let lag_max = other.config(&ConfigResource::Topic(topic)).get(COMPACTION_LAG_MAX).cloned();
            overrides.insert(COMPACTION_LAG_MAX.to_owned(), lag_max.unwrap_or_else(|| i64::MAX.to_string()));
        }
        overrides
    }
}

/// Pairs the topic-level name of each of the [`RETENTION_SETTINGS`] with the rule that selects its safer value.
fn retention_rules() -> impl Iterator<Item = (&'static str, &'static AgreedSetting)> {
    RETENTION_SETTINGS.into_iter().filter_map(|(broker_name, topic_name)| {
        Some((topic_name, AGREED_SETTINGS.iter().find(|setting| setting.name == broker_name)?))
    })
}

/// The effect of a restored topic's retention settings on its restored records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetentionOutcome {
    /// No restored record expires immediately, or the restore request has no current time against which to
    /// check.
    NothingExpires,
    /// Some restored records expire immediately under a retention that the backup or the operator has set.
    ExpiresAsBefore,
    /// Like `ExpiresAsBefore`, but no record remains.
    ExpiresEntirely,
    /// Some restored records expire immediately because of a default of this cluster, and the old cluster's
    /// default is unknown.
    ExpiresByNewDefault,
}

impl SettingsComparison {
    /// Pins the old defaults on which clients depend. Only reports the other differences, because a setting such as
    /// the segment size may have been chosen for the new machines.
    fn compare_topic_defaults(&mut self, old: &ConfigMap, new: &ConfigMap) {
        for (name, definition) in inherited_settings() {
            let Some((old, new)) = old.get(name).zip(new.get(name)).filter(|(old, new)| old != new) else {
                continue;
            };
            let is_stricter = RECORD_LIMITS.contains(&definition.name) && parse_long(new) < parse_long(old);
            if is_stricter || RECORD_FORMATS.contains(&definition.name) {
                self.pinned.push((definition.name, old.clone()));
            } else {
                self.notes.push(describe_difference(name, old, new));
            }
        }
    }

    /// Adds the backed-up cluster's defaults to a restored topic's `settings`, where this cluster's defaults would
    /// delete records sooner, reject them or change them. Skips the settings that the topic overrides. Returns the
    /// added settings as `name=value`. Internal topics are left unchanged.
    pub(super) fn pin_old_defaults(&self, topic: &RestoredTopic, settings: &mut ConfigMap) -> Vec<String> {
        let mut added = Vec::new();
        for (topic_setting, old) in self.pinned.iter().filter(|_| !topic_name::is_internal(&topic.name)) {
            if !settings.contains_key(*topic_setting) {
                settings.insert((*topic_setting).to_owned(), old.clone());
                added.push(format!("{topic_setting}={old}"));
            }
        }
        added
    }
}

impl RestoreConditions {
    /// Whether a cluster with the backed-up cluster's defaults would immediately delete records of `topic`.
    pub fn has_expired_records(&self, topic: &RestoredTopic) -> bool {
        matches!(
            self.predict_retention(topic),
            Some(RetentionOutcome::ExpiresAsBefore | RetentionOutcome::ExpiresEntirely)
        )
    }

    /// Whether a cluster with the backed-up cluster's defaults would immediately delete all records of `topic`.
    pub fn has_only_expired_records(&self, topic: &RestoredTopic) -> bool {
        self.predict_retention(topic) == Some(RetentionOutcome::ExpiresEntirely)
    }

    /// Returns `None` if the topic's settings are invalid.
    fn predict_retention(&self, topic: &RestoredTopic) -> Option<RetentionOutcome> {
        let empty = ConfigMap::new();
        let layers =
            ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &self.old_defaults };
        validate_topic(&layers, &topic.settings).ok()?;
        let mut config = TopicConfig::resolve(&layers, &topic.settings);
        // The old defaults list a retention even if nobody had set one.
        config.is_retention_default = !topic.settings.contains_key("retention.ms");
        Some(retention_outcome(topic, &topic.settings, &config, self))
    }
}

/// Determines whether retention would immediately delete restored records of `topic`. `settings` are the
/// topic's overrides, and `config` is the result of resolving them with this cluster's defaults. Returns
/// `NothingExpires` without checking if `conditions` has no current time.
pub(super) fn retention_outcome(
    topic: &RestoredTopic,
    settings: &ConfigMap,
    config: &TopicConfig,
    conditions: &RestoreConditions,
) -> RetentionOutcome {
    let Some(now) = conditions.now.filter(|_| config.cleanup_policy.delete) else {
        return RetentionOutcome::NothingExpires;
    };
    let any_partition = |expires: &dyn Fn(&ManifestPointer) -> bool| {
        topic
            .partitions
            .iter()
            .filter_map(|pointer| pointer.pointer)
            .any(|pointer| pointer.has_records() && expires(&pointer))
    };
    let by_age = any_partition(&|pointer| {
        let mut since = pointer.oldest.retention_timestamp;
        // The backup may count from the records' arrival, which a retention that somebody has set ignores.
        if !config.is_retention_default && pointer.max_timestamp.0 >= 0 {
            since = since.min(pointer.max_timestamp);
        }
        config.retention_ms.is_some_and(|ms| now.ms_since(since) > ms)
    });
    let by_size = any_partition(&|pointer| {
        let remaining_bytes =
            i64::try_from(pointer.bytes.saturating_sub(pointer.oldest.bytes)).unwrap_or(i64::MAX);
        config.retention_bytes.is_some_and(|bytes| remaining_bytes >= bytes)
    });
    let has_recent_record = |pointer: &ManifestPointer| {
        let newest = if pointer.max_timestamp.0 < 0 { pointer.uploaded_at } else { pointer.max_timestamp };
        config.retention_ms.is_none_or(|ms| now.ms_since(newest) <= ms)
    };
    let is_known = |(broker_setting, topic_setting): (&str, &str)| {
        settings.contains_key(topic_setting) || conditions.old_defaults.contains_key(broker_setting)
    };
    if (by_age && !is_known(RETENTION_SETTINGS[0])) || (by_size && !is_known(RETENTION_SETTINGS[1])) {
        RetentionOutcome::ExpiresByNewDefault
    } else if by_age && !any_partition(&has_recent_record) {
        RetentionOutcome::ExpiresEntirely
    } else if by_age || by_size {
        RetentionOutcome::ExpiresAsBefore
    } else {
        RetentionOutcome::NothingExpires
    }
}
