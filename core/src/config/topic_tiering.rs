//! A topic's typed settings for tiered storage, and the validation of changes to them (KIP-405, KIP-950).

use super::broker;
use super::layers::{ConfigMap, Layers};
use super::tiering::{SET_A_STORE, StoreSettings};
use super::topic::{InvalidTopicConfig, Reader};
use super::value::list;
use crate::retention::RetentionLimits;

/// The sentinel value of `local.retention.*` that means "use the value of `retention.*`".
const AS_RETENTION: i64 = -2;
/// The sentinel value of `remote.copy.lag.*` that means "use the value of `local.retention.*`".
const AS_LOCAL_RETENTION: i64 = -1;

/// A topic's effective settings for tiered storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicTiering {
    /// `remote.storage.enable`: whether the topic uses tiered storage.
    pub is_enabled: bool,
    /// `remote.log.copy.disable`: whether uploads are stopped. Records that are already in the object store
    /// remain readable.
    pub is_copy_disabled: bool,
    /// `remote.log.delete.on.disable`: whether tiered storage may be disabled, which deletes the topic's
    /// records in the object store.
    pub deletes_on_disable: bool,
    /// `local.retention.ms` and `local.retention.bytes`: the retention on the local disk, with the sentinel -2
    /// resolved to the topic's total retention. Unlimited for a compacted topic.
    pub local_retention: RetentionLimits,
    /// `remote.copy.lag.ms` and `remote.copy.lag.bytes`: a closed segment may be uploaded once retention with
    /// these limits would delete it. `None` means that records are uploaded without a lag.
    pub copy_lag: Option<RetentionLimits>,
}

/// The names of the three topic settings that limit total retention, local retention and upload lag in one unit
/// (time or bytes). Each limit must not exceed the preceding one.
struct Limits {
    retention: &'static str,
    local: &'static str,
    lag: &'static str,
}

const AGE: Limits =
    Limits { retention: "retention.ms", local: "local.retention.ms", lag: "remote.copy.lag.ms" };
const SIZE: Limits =
    Limits { retention: "retention.bytes", local: "local.retention.bytes", lag: "remote.copy.lag.bytes" };

impl Limits {
    fn local(&self, read: &Reader<'_>) -> Option<i64> {
        // While uploads are disabled, only `retention.*` deletes records.
        let follows_retention =
            read.long(self.local) == AS_RETENTION || read.boolean("remote.log.copy.disable");
        read.limit(if follows_retention { self.retention } else { self.local })
    }

    fn lag(&self, read: &Reader<'_>) -> Option<i64> {
        if read.long(self.lag) == AS_LOCAL_RETENTION { self.local(read) } else { read.limit(self.lag) }
    }

    fn check(&self, read: &Reader<'_>) -> Result<(), String> {
        let Self { retention, local, lag } = *self;
        let local_value = read.long(local);
        let retention_value = read.long(retention);
        if local_value != AS_RETENTION {
            if exceeds(read.limit(local), read.limit(retention)) {
                return Err(format!(
                    "{local}={local_value} keeps more than {retention}={retention_value}, which counts the disk \
                     and the object store together"
                ));
            }
            if read.boolean("remote.log.copy.disable") && read.limit(local) != read.limit(retention) {
                return Err(format!(
                    "With remote.log.copy.disable=true new records stay on the disk for as long as \
                     {retention}={retention_value} says: set {local} to -2 or to the same value"
                ));
            }
        }
        match (self.lag(read), self.local(read)) {
            (Some(late), Some(kept)) if late > kept => Err(format!(
                "{lag}={late} would hold back the upload for longer than {local} ({kept}) keeps records on the disk"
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
    RetentionLimits { age_ms_max, size_bytes_max: size_bytes_max.map(i64::unsigned_abs) }
}

impl TopicTiering {
    pub(super) fn resolve(read: &Reader<'_>) -> Self {
        let mut tiering = Self {
            is_enabled: read.boolean("remote.storage.enable"),
            is_copy_disabled: read.boolean("remote.log.copy.disable"),
            deletes_on_disable: read.boolean("remote.log.delete.on.disable"),
            ..Self::default()
        };
        // A compacted topic remains entirely on the local disk, and is backed up without a lag.
        if list(&read.text("cleanup.policy")).any(|word| word == "compact") {
            return tiering;
        }
        tiering.local_retention = retention_limits(AGE.local(read), SIZE.local(read));
        let lag_ms = AGE.lag(read);
        let lag_bytes = SIZE.lag(read);
        if lag_ms != Some(0) && lag_bytes != Some(0) {
            tiering.copy_lag = Some(retention_limits(lag_ms, lag_bytes));
        }
        tiering
    }
}

/// Validates the tiered storage settings when a topic's overrides change from `before` to `after`. For a new
/// topic, `before` is empty.
pub(crate) fn validate_topic_tiering(
    layers: &Layers<'_>,
    before: &ConfigMap,
    after: &ConfigMap,
) -> Result<(), InvalidTopicConfig> {
    let was_enabled = Reader { layers, overrides: before }.boolean("remote.storage.enable");
    let read = Reader { layers, overrides: after };
    if !read.boolean("remote.storage.enable") {
        if was_enabled && !read.boolean("remote.log.delete.on.disable") {
            return Err(InvalidTopicConfig::Conflict(
                "Turning remote.storage.enable off deletes the topic's records in the object store. To do so, set \
                 remote.log.delete.on.disable=true with it. To keep them and only stop uploading, leave it on and \
                 set remote.log.copy.disable=true"
                    .to_owned(),
            ));
        }
        // With tiering disabled the other settings have no effect, and earlier releases accepted any value for
        // them.
        return Ok(());
    }
    if !was_enabled && StoreSettings::resolve(&broker::Reader::new(layers)).is_none() {
        let why = format!("remote.storage.enable=true needs an object store: {SET_A_STORE}");
        return Err(InvalidTopicConfig::Conflict(why));
    }
    SIZE.check(&read).and_then(|()| AGE.check(&read)).map_err(InvalidTopicConfig::Conflict)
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

    fn resolve(fixed: &str, overrides: &str) -> TopicTiering {
        let empty = ConfigMap::new();
        let layers = Layers { dynamic: &empty, dynamic_default: &empty, fixed: &map(fixed) };
        TopicConfig::resolve(&layers, &map(overrides)).tiering
    }

    fn refusal(fixed: &str, before: &str, after: &str) -> Option<String> {
        let empty = ConfigMap::new();
        let layers = Layers { dynamic: &empty, dynamic_default: &empty, fixed: &map(fixed) };
        validate_topic_tiering(&layers, &map(before), &map(after)).err().map(|error| error.to_string())
    }

    const STORE: &str = "highwater.tiering.url=file:///mnt";
    const ON: &str = "remote.storage.enable=true";

    #[test]
    fn local_retention_follows_retention_unless_it_is_set() {
        let local = |fixed, overrides| resolve(fixed, overrides).local_retention;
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
    fn a_lag_of_zero_in_either_unit_uploads_at_once() {
        let lag = |fixed, overrides| resolve(fixed, overrides).copy_lag;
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
    fn limits_that_contradict_each_other_are_refused_only_on_tiered_topics() {
        for (settings, named) in [
            ("retention.ms=5 local.retention.ms=6", "local.retention.ms=6"),
            ("local.retention.ms=-1", "local.retention.ms=-1"),
            ("retention.bytes=5 local.retention.bytes=6", "local.retention.bytes=6"),
            ("local.retention.ms=5 remote.copy.lag.ms=6", "remote.copy.lag.ms=6"),
            ("retention.bytes=5 remote.copy.lag.bytes=6", "remote.copy.lag.bytes=6"),
            ("local.retention.ms=5 remote.log.copy.disable=true", "set local.retention.ms to -2"),
        ] {
            let why = refusal(STORE, "", &format!("{ON} {settings}")).unwrap_or_default();
            assert!(why.contains(named), "{settings}: {why}");
            assert_eq!(refusal(STORE, "", settings), None, "{settings}");
        }
        let equal = "retention.ms=5 local.retention.ms=5 remote.copy.lag.ms=5 remote.log.copy.disable=true";
        assert_eq!(refusal(STORE, "", &format!("{ON} {equal}")), None);
    }

    #[test]
    fn turning_on_needs_a_store_and_turning_off_needs_consent() {
        assert!(refusal("", "", ON).is_some_and(|why| why.contains("set highwater.tiering.url")));
        assert_eq!(refusal("", ON, &format!("{ON} retention.ms=5")), None);
        assert!(refusal(STORE, ON, "").is_some_and(|why| why.contains("remote.log.delete.on.disable=true")));
        assert_eq!(refusal(STORE, ON, "remote.log.delete.on.disable=true"), None);
    }
}
