//! A model of everything that the cluster has acknowledged, and of the losses that the guarantees allow. Performs no
//! IO.

use super::failure::{Failure, Oracle};
use std::collections::BTreeMap;

/// Identifies an item of cluster state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    /// Its value is the number of partitions.
    Topic(String),
    /// Its value is the number of times that the record occurs in the partition.
    Record { topic: String, partition: i64, text: String },
    /// The offset of a group in `orders-0`.
    Offset { group: String },
    /// Its value is the id of the subject's schema.
    Schema { subject: String },
    /// A setting of a topic, or of all brokers.
    Setting { topic: Option<String>, name: String },
    /// Its value is the operation that the ACL allows.
    Acl { user: String },
}

impl Key {
    /// Returns the text that identifies this key in a partition's segments, or `None` for keys in the metadata log.
    pub(super) fn marker(&self) -> Option<&str> {
        match self {
            Self::Record { text: marker, .. }
            | Self::Offset { group: marker }
            | Self::Schema { subject: marker } => Some(marker),
            Self::Topic(_) | Self::Setting { .. } | Self::Acl { .. } => None,
        }
    }

    pub(super) fn has_marker_in(&self, files: &str) -> bool {
        self.marker().is_some_and(|marker| files.contains(marker))
    }

    pub(super) fn is_record_of(&self, name: &str) -> bool {
        matches!(self, Self::Record { topic, .. } if topic == name)
    }
}

/// The state read from the cluster. A missing key corresponds to [`Value::Absent`].
pub(super) type ObservedState = BTreeMap<Key, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Value {
    #[default]
    Absent,
    Is(String),
    /// The value is unknown, because only a successful command would have printed it.
    Any,
}

impl Value {
    pub(super) fn of(value: impl ToString) -> Self {
        Self::Is(value.to_string())
    }

    fn allows(&self, found: Option<&String>) -> bool {
        match self {
            Self::Absent => found.is_none(),
            Self::Is(value) => found == Some(value),
            Self::Any => true,
        }
    }
}

#[derive(Clone, Debug, Default)]
struct Entry {
    acknowledged: Value,
    /// Previously acknowledged values.
    earlier: Vec<Value>,
    /// The values of commands that did not succeed. Their requests may take effect at any later time.
    indeterminate: Vec<Value>,
    /// Whether an accepted loss may have reverted the key to an earlier value.
    is_loss_accepted: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Ledger {
    entries: BTreeMap<Key, Entry>,
}

impl Ledger {
    /// Continues with the ledger of another branch of the backups, and returns that of the current one. The schemas of
    /// the current branch become absent, but their ids stay used.
    pub(super) fn switch_branch(&mut self, branch: Self) -> Self {
        let previous = std::mem::replace(self, branch);
        for (key, entry) in previous.entries.iter().filter(|(key, _)| matches!(key, Key::Schema { .. })) {
            let earlier = entry.earlier.iter().chain([&entry.acknowledged]).cloned().collect();
            self.entries.entry(key.clone()).or_insert(Entry { earlier, ..Entry::default() });
        }
        previous
    }

    /// Records the value of a command that exited with 0.
    pub(super) fn acknowledge(&mut self, key: Key, value: Value) {
        let entry = self.entries.entry(key).or_default();
        let before = std::mem::replace(&mut entry.acknowledged, value);
        entry.earlier.push(before);
        entry.is_loss_accepted = false;
    }

    /// Records the value of a failed or interrupted command, which may or may not take effect.
    pub(super) fn record_indeterminate(&mut self, key: Key, value: Value) {
        self.entries.entry(key).or_default().indeterminate.push(value);
    }

    /// Allows the cluster to lose the current values of the matching keys. Later acknowledgements are binding again.
    pub(super) fn accept_loss(&mut self, is_lost: impl Fn(&Key) -> bool) {
        for (key, entry) in &mut self.entries {
            entry.is_loss_accepted |= is_lost(key);
        }
    }

    /// Whether the loss of any matching key has been accepted.
    pub(super) fn has_accepted_loss(&self, is_selected: impl Fn(&Key) -> bool) -> bool {
        self.entries.iter().any(|(key, entry)| entry.is_loss_accepted && is_selected(key))
    }

    /// Records that the topic `to` was restored from the backup of `from`.
    pub(super) fn copy_topic(&mut self, from: &str, to: &str, is_in_backup: impl Fn(&Key) -> bool) {
        let copy_of = |key: &Key| match key.clone() {
            Key::Topic(topic) if topic == from => Some(Key::Topic(to.to_owned())),
            Key::Record { topic, partition, text } if topic == from => {
                Some(Key::Record { topic: to.to_owned(), partition, text })
            }
            _ => None,
        };
        let backed_up = self.entries.iter().filter(|(key, _)| is_in_backup(key));
        let copies = backed_up.filter_map(|(key, entry)| Some((copy_of(key)?, entry.clone())));
        self.entries.extend(Vec::from_iter(copies));
    }

    /// Returns the subject that was ever assigned `id`. Records may refer to the id even if its schema is deleted or
    /// lost.
    pub(super) fn subject_with_id(&self, id: &Value) -> Option<&Key> {
        let had_id = |entry: &Entry| entry.acknowledged == *id || entry.earlier.contains(id);
        let mut schemas = self.entries.iter().filter(|(key, _)| matches!(key, Key::Schema { .. }));
        schemas.find(|(_, entry)| had_id(entry)).map(|(key, _)| key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.entries.keys()
    }

    /// Returns the keys that must exist in the cluster.
    pub(super) fn required_keys(&self) -> impl Iterator<Item = &Key> {
        self.keys().filter(|key| !self.allows(key, None))
    }

    /// Whether a cluster may have this value for the key.
    pub(super) fn allows(&self, key: &Key, found: Option<&String>) -> bool {
        let Some(entry) = self.entries.get(key) else { return found.is_none() };
        let is_among = |values: &[Value]| values.iter().any(|value| value.allows(found));
        entry.acknowledged.allows(found)
            || is_among(&entry.indeterminate)
            || (entry.is_loss_accepted && is_among(&entry.earlier))
    }

    /// Fails at the first key whose observed value the ledger does not allow.
    pub(super) fn compare(&self, found: &ObservedState) -> Result<(), Failure> {
        let Some(key) = self.keys().chain(found.keys()).find(|key| !self.allows(key, found.get(key))) else {
            return Ok(());
        };
        let acknowledged = self.entries.get(key).map_or(&Value::Absent, |entry| &entry.acknowledged);
        let detail = format!("{key:?}: acknowledged {acknowledged:?}, found {:?}", found.get(key));
        Err(match found.get(key) {
            None => Failure::new(Oracle::NoDataLoss, "acknowledged data is lost", detail),
            Some(_) => Failure::new(Oracle::NoFalseSuccess, "a value is not the acknowledged one", detail),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> Key {
        Key::Offset { group: "billing".to_owned() }
    }

    fn violated_oracle(ledger: &Ledger, value: Option<&str>) -> Option<Oracle> {
        let found = ObservedState::from_iter(value.map(|value| (key(), value.to_owned())));
        ledger.compare(&found).err().map(|failure| failure.oracle)
    }

    #[test]
    fn only_the_last_acknowledged_value_or_an_indeterminate_one_passes() {
        let mut ledger = Ledger::default();
        assert_eq!(
            violated_oracle(&ledger, Some("1")),
            Some(Oracle::NoFalseSuccess),
            "the value was never written"
        );
        ledger.acknowledge(key(), Value::of(1));
        ledger.record_indeterminate(key(), Value::of(2));
        ledger.acknowledge(key(), Value::of(3));
        assert_eq!(violated_oracle(&ledger, Some("3")), None);
        assert_eq!(violated_oracle(&ledger, Some("2")), None);
        assert_eq!(violated_oracle(&ledger, Some("1")), Some(Oracle::NoFalseSuccess));
        assert_eq!(violated_oracle(&ledger, None), Some(Oracle::NoDataLoss));
        ledger.acknowledge(key(), Value::Absent);
        assert_eq!(
            violated_oracle(&ledger, Some("3")),
            Some(Oracle::NoFalseSuccess),
            "a deleted value reappeared"
        );
    }

    #[test]
    fn an_accepted_loss_covers_earlier_values_but_not_later_ones() {
        let mut ledger = Ledger::default();
        ledger.acknowledge(key(), Value::of(1));
        ledger.acknowledge(key(), Value::of(2));
        ledger.accept_loss(|_| false);
        assert_eq!(violated_oracle(&ledger, None), Some(Oracle::NoDataLoss));
        ledger.accept_loss(|_| true);
        assert_eq!(violated_oracle(&ledger, None), None);
        assert_eq!(violated_oracle(&ledger, Some("1")), None);
        assert_eq!(violated_oracle(&ledger, Some("7")), Some(Oracle::NoFalseSuccess));
        ledger.acknowledge(key(), Value::of(3));
        assert_eq!(violated_oracle(&ledger, None), Some(Oracle::NoDataLoss));
    }
}
