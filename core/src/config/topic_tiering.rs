//! A topic's typed settings for tiered storage, and the validation of changes to them (KIP-405, KIP-950).

use super::broker;
use super::layers::{ConfigLayers, ConfigMap};
use super::tiering::{MISSING_STORE_HINT, StoreSettings};
use super::topic::{InvalidTopicConfig, TopicSettingsReader};
use super::value::split_list;
use crate::retention::RetentionLimits;

/// The topic setting that turns tiering on.
pub const REMOTE_STORAGE: &str = "remote.storage.enable";

/// The topic setting that pauses uploads.
pub const REMOTE_COPY_DISABLE: &str = "remote.log.copy.disable";

/// The sentinel value of `local.retention.*` that means "use the value of `retention.*`".
const INHERIT_RETENTION: i64 = -2;
/// The sentinel value of `remote.copy.lag.*` that means "use the value of `local.retention.*`".
const INHERIT_LOCAL_RETENTION: i64 = -1;

/// A topic's effective settings for tiered storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicTieringConfig {
    /// `remote.storage.enable`: whether the topic uses tiered storage.
    pub is_enabled: bool,
    /// `remote.log.copy.disable`: whether uploads are stopped. Records that are already in the object store
    /// remain readable.
    pub is_copy_disabled: bool,
    /// `remote.log.delete.on.disable`: whether tiered storage may be disabled, which deletes the topic's
    /// records in the object store.
    pub delete_on_disable: bool,
    /// `local.retention.ms` and `local.retention.bytes`: the retention on the local disk. The topic's total
    /// retention applies instead where the value is -2, and while uploads are disabled. Unlimited for a
    /// compacted topic.
    pub local_retention: RetentionLimits,
    /// `remote.copy.lag.ms` and `remote.copy.lag.bytes`: how long the upload of a closed segment is delayed.
    /// The segment may be uploaded once it exceeds the age limit, or once the newer records reach the size
    /// limit. `None` means no delay. The field is `None` if one of the two limits is 0, and for a compacted
    /// topic.
    pub copy_lag: Option<RetentionLimits>,
}

/// The names of the three topic settings that limit total retention, local retention and upload lag in one unit
/// (time or bytes). Each limit must not exceed the preceding one.
struct LimitSettingNames {
    retention: &'static str,
    local: &'static str,
    lag: &'static str,
}

const AGE_SETTINGS: LimitSettingNames =
    LimitSettingNames { retention: "retention.ms", local: "local.retention.ms", lag: "remote.copy.lag.ms" };
const SIZE_SETTINGS: LimitSettingNames = LimitSettingNames {
    retention: "retention.bytes",
    local: "local.retention.bytes",
    lag: "remote.copy.lag.bytes",
};

impl LimitSettingNames {
    fn local_retention_limit(&self, reader: &TopicSettingsReader<'_>) -> Option<i64> {
        // While uploads are disabled, only `retention.*` deletes records.
        let follows_retention =
            reader.long(self.local) == INHERIT_RETENTION || reader.boolean(REMOTE_COPY_DISABLE);
        reader.limit(if follows_retention { self.retention } else { self.local })
    }

    fn copy_lag_limit(&self, reader: &TopicSettingsReader<'_>) -> Option<i64> {
        if reader.long(self.lag) == INHERIT_LOCAL_RETENTION {
            self.local_retention_limit(reader)
        } else {
            reader.limit(self.lag)
        }
    }

    fn validate(&self, reader: &TopicSettingsReader<'_>) -> Result<(), String> {
        let Self { retention, local, lag } = *self;
        let local_value = reader.long(local);
        let retention_value = reader.long(retention);
        if local_value != INHERIT_RETENTION {
            if exceeds(reader.limit(local), reader.limit(retention)) {
                return Err(format!(
                    "{local}={local_value} keeps more than {retention}={retention_value}, which counts the disk \
                     and the object store together"
                ));
            }
            if reader.boolean(REMOTE_COPY_DISABLE) && reader.limit(local) != reader.limit(retention) {
                return Err(format!(
                    "With remote.log.copy.disable=true new records stay on the disk for as long as \
                     {retention}={retention_value} says: set {local} to -2 or to the same value"
                ));
            }
        }
        match (self.copy_lag_limit(reader), self.local_retention_limit(reader)) {
            (Some(copy_lag), Some(local_limit)) if copy_lag > local_limit => Err(format!(
                "{lag}={copy_lag} would hold back the upload for longer than {local} ({local_limit}) keeps records on the disk"
            )),
            _ => Ok(()),
        }
    }
}

/// Returns whether the first limit is larger than the second, where `None` means unlimited.
fn exceeds(first: Option<i64>, second: Option<i64>) -> bool {
    first.unwrap_or(i64::MAX) > second.unwrap_or(i64::MAX)
}

fn retention_limits(age_ms_max: Option<i64>, size_bytes_max: Option<i64>) -> RetentionLimits {
    RetentionLimits::new(true, age_ms_max, size_bytes_max.map(i64::unsigned_abs))
}

/// Makes the local retention and the copy lag of a tiered topic follow its retention where they would exceed it, and
/// returns the changed settings as `name=value`. These settings have no effect until a restore makes the topic tiered,
/// and would then cause every later change of the topic to be rejected.
pub(crate) fn fit_local_limits(layers: &ConfigLayers<'_>, settings: &mut ConfigMap) -> Vec<String> {
    let mut changed = Vec::new();
    for names in [&AGE_SETTINGS, &SIZE_SETTINGS] {
        for (name, value) in [(names.local, INHERIT_RETENTION), (names.lag, INHERIT_LOCAL_RETENTION)] {
            let reader = TopicSettingsReader { layers, overrides: settings };
            if reader.boolean(REMOTE_STORAGE)
                && names.validate(&reader).is_err()
                && reader.long(name) != value
            {
                settings.insert(name.to_owned(), value.to_string());
                changed.push(format!("{name}={value}"));
            }
        }
    }
    changed
}

impl TopicTieringConfig {
    pub(super) fn resolve(reader: &TopicSettingsReader<'_>) -> Self {
        let mut tiering = Self {
            is_enabled: reader.boolean(REMOTE_STORAGE),
            is_copy_disabled: reader.boolean(REMOTE_COPY_DISABLE),
            delete_on_disable: reader.boolean("remote.log.delete.on.disable"),
            ..Self::default()
        };
        // A compacted topic remains entirely on the local disk, and is backed up without a lag.
        if split_list(&reader.text("cleanup.policy")).any(|policy| policy == "compact") {
            return tiering;
        }
        tiering.local_retention = retention_limits(
            AGE_SETTINGS.local_retention_limit(reader),
            SIZE_SETTINGS.local_retention_limit(reader),
        );
        let lag_ms = AGE_SETTINGS.copy_lag_limit(reader);
        let lag_bytes = SIZE_SETTINGS.copy_lag_limit(reader);
        if lag_ms != Some(0) && lag_bytes != Some(0) {
            tiering.copy_lag = Some(retention_limits(lag_ms, lag_bytes));
        }
        tiering
    }
}

/// Validates the tiered storage settings when a topic's overrides change from `before` to `after`. For a new
/// topic, `before` is empty. `layers` is the broker's configuration.
///
/// Enabling tiered storage requires an object store, and disabling it requires `remote.log.delete.on.disable`.
/// While it is enabled, a finite upload lag must not exceed the local retention, nor the local retention the
/// total retention. While uploads are disabled, local and total retention must be equal.
pub(crate) fn validate_topic_tiering(
    layers: &ConfigLayers<'_>,
    before: &ConfigMap,
    after: &ConfigMap,
) -> Result<(), InvalidTopicConfig> {
    let was_enabled = TopicSettingsReader { layers, overrides: before }.boolean(REMOTE_STORAGE);
    let reader = TopicSettingsReader { layers, overrides: after };
    if !reader.boolean(REMOTE_STORAGE) {
        if was_enabled && !reader.boolean("remote.log.delete.on.disable") {
            return Err(InvalidTopicConfig::Conflict(
                "Turning remote.storage.enable off deletes the topic's records in the object store, which may be their \
                 only copy. To keep them, leave remote.storage.enable=true; an AlterConfigs request must repeat it. To \
                 stop uploading, also set remote.log.copy.disable=true. To delete the records, turn it off together \
                 with remote.log.delete.on.disable=true"
                    .to_owned(),
            ));
        }
        // With tiering disabled the other settings have no effect, and earlier releases accepted any value for
        // them.
        return Ok(());
    }
    if !was_enabled && StoreSettings::resolve(&broker::BrokerSettingsReader::new(layers)).is_none() {
        let message = format!("remote.storage.enable=true needs an object store: {MISSING_STORE_HINT}");
        return Err(InvalidTopicConfig::Conflict(message));
    }
    SIZE_SETTINGS
        .validate(&reader)
        .and_then(|()| AGE_SETTINGS.validate(&reader))
        .map_err(InvalidTopicConfig::Conflict)
}

#[cfg(test)]
mod tests {
    use super::super::TopicConfig;
    use super::*;

    /// Parses settings written as `NAME=VALUE NAME=VALUE`.
    fn map(text: &str) -> ConfigMap {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').expect("NAME=VALUE"));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn resolve(static_config: &str, overrides: &str) -> TopicTieringConfig {
        let empty = ConfigMap::new();
        let layers =
            ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &map(static_config) };
        TopicConfig::resolve(&layers, &map(overrides)).tiering
    }

    fn validation_error(static_config: &str, before: &str, after: &str) -> Option<String> {
        let empty = ConfigMap::new();
        let layers =
            ConfigLayers { dynamic: &empty, dynamic_default: &empty, static_config: &map(static_config) };
        validate_topic_tiering(&layers, &map(before), &map(after)).err().map(|error| error.to_string())
    }

    const STORE: &str = "highwater.tiering.url=file:///mnt";
    const ENABLED: &str = "remote.storage.enable=true";

    #[test]
    fn local_retention_follows_retention_unless_it_is_set() {
        let local = |static_config, overrides| resolve(static_config, overrides).local_retention;
        assert_eq!(local("", "retention.ms=5 retention.bytes=7"), retention_limits(Some(5), Some(7)));
        assert_eq!(
            local("log.local.retention.bytes=3", "local.retention.ms=-1"),
            retention_limits(None, Some(3))
        );
        assert_eq!(local("", "cleanup.policy= local.retention.ms=5"), retention_limits(Some(5), None));
        assert_eq!(
            local("", "cleanup.policy=compact,delete local.retention.ms=5"),
            RetentionLimits::default()
        );
        assert_eq!(
            local("log.local.retention.ms=3", "retention.ms=5 remote.log.copy.disable=true"),
            retention_limits(Some(5), None)
        );
    }

    #[test]
    fn a_zero_lag_in_either_unit_uploads_immediately() {
        let lag = |static_config, overrides| resolve(static_config, overrides).copy_lag;
        assert_eq!(lag("", ""), None);
        assert_eq!(lag("", "remote.copy.lag.bytes=9"), None);
        assert_eq!(lag("", "remote.copy.lag.ms=9 remote.copy.lag.bytes=0"), None);
        assert_eq!(lag("log.remote.copy.lag.ms=9", ""), Some(retention_limits(Some(9), None)));
        assert_eq!(
            lag("", "remote.copy.lag.ms=-1 local.retention.ms=5 local.retention.bytes=7"),
            Some(retention_limits(Some(5), Some(7)))
        );
    }

    #[test]
    fn conflicting_limits_are_rejected_only_on_tiered_topics() {
        for (settings, expected_text) in [
            ("retention.ms=5 local.retention.ms=6", "local.retention.ms=6"),
            ("local.retention.ms=-1", "local.retention.ms=-1"),
            ("retention.bytes=5 local.retention.bytes=6", "local.retention.bytes=6"),
            ("local.retention.ms=5 remote.copy.lag.ms=6", "remote.copy.lag.ms=6"),
            ("retention.bytes=5 remote.copy.lag.bytes=6", "remote.copy.lag.bytes=6"),
            ("local.retention.ms=5 remote.log.copy.disable=true", "set local.retention.ms to -2"),
        ] {
            let message = validation_error(STORE, "", &format!("{ENABLED} {settings}")).unwrap_or_default();
            assert!(message.contains(expected_text), "{settings}: {message}");
            assert_eq!(validation_error(STORE, "", settings), None, "{settings}");
        }
        let equal = "retention.ms=5 local.retention.ms=5 remote.copy.lag.ms=5 remote.log.copy.disable=true";
        assert_eq!(validation_error(STORE, "", &format!("{ENABLED} {equal}")), None);
    }

    #[test]
    fn enabling_requires_a_store_and_disabling_requires_delete_on_disable() {
        assert!(
            validation_error("", "", ENABLED)
                .is_some_and(|message| message.contains("set highwater.tiering.url"))
        );
        assert_eq!(validation_error("", ENABLED, &format!("{ENABLED} retention.ms=5")), None);
        assert!(
            validation_error(STORE, ENABLED, "")
                .is_some_and(|message| message.contains("remote.log.delete.on.disable=true"))
        );
        assert_eq!(validation_error(STORE, ENABLED, "remote.log.delete.on.disable=true"), None);
    }
}
