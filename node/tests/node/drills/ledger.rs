//! All that a cluster has acknowledged, and what it may have lost without being at fault. It runs no command.

use super::failure::{Failure, Oracle};
use std::collections::BTreeMap;

/// Something of which a cluster keeps a value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    /// Its value is the number of partitions.
    Topic(String),
    /// Its value is how often the partition has it.
    Record { topic: String, partition: i64, text: String },
    /// The offset of a group in `orders-0`.
    Offset { group: String },
    /// Its value is the id of the subject's schema.
    Schema { subject: String },
    /// A setting of a topic, or of all brokers.
    Setting { topic: Option<String>, name: String },
    /// Its value is the operation that the user may do.
    Acl { user: String },
}

impl Key {
    /// The text by which a partition's files show that they hold it. The metadata log holds the others.
    pub(super) fn mark(&self) -> Option<&str> {
        match self {
            Self::Record { text: mark, .. }
            | Self::Offset { group: mark }
            | Self::Schema { subject: mark } => Some(mark),
            Self::Topic(_) | Self::Setting { .. } | Self::Acl { .. } => None,
        }
    }

    pub(super) fn is_marked_in(&self, files: &str) -> bool {
        self.mark().is_some_and(|mark| files.contains(mark))
    }

    pub(super) fn is_record_of(&self, name: &str) -> bool {
        matches!(self, Self::Record { topic, .. } if topic == name)
    }
}

/// What a cluster has. A key that is not there is absent.
pub(super) type Found = BTreeMap<Key, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Value {
    #[default]
    Absent,
    Is(String),
    /// The command would have told the value, if it had succeeded.
    Any,
}

impl Value {
    pub(super) fn of(value: impl ToString) -> Self {
        Self::Is(value.to_string())
    }

    fn admits(&self, found: Option<&String>) -> bool {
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
    /// What was acknowledged before.
    earlier: Vec<Value>,
    /// The values of commands that did not succeed. Their requests may take effect at any later time.
    doubtful: Vec<Value>,
    /// Whether it may have fallen back to an earlier value.
    is_forgiven: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Ledger {
    entries: BTreeMap<Key, Entry>,
}

impl Ledger {
    /// Continues with the ledger of another branch of the backups, and returns that of the current one. The schemas of
    /// the current branch become absent, but their ids stay used.
    pub(super) fn switch_branch(&mut self, branch: Self) -> Self {
        let left = std::mem::replace(self, branch);
        for (key, entry) in left.entries.iter().filter(|(key, _)| matches!(key, Key::Schema { .. })) {
            let earlier = entry.earlier.iter().chain([&entry.acknowledged]).cloned().collect();
            self.entries.entry(key.clone()).or_insert(Entry { earlier, ..Entry::default() });
        }
        left
    }

    /// A command has ended with exit code 0.
    pub(super) fn acknowledge(&mut self, key: Key, value: Value) {
        let entry = self.entries.entry(key).or_default();
        let before = std::mem::replace(&mut entry.acknowledged, value);
        entry.earlier.push(before);
        entry.is_forgiven = false;
    }

    /// A command has failed or was interrupted, which promises nothing either way.
    pub(super) fn doubt(&mut self, key: Key, value: Value) {
        self.entries.entry(key).or_default().doubtful.push(value);
    }

    /// The present values of these keys may be lost. What is acknowledged later counts again.
    pub(super) fn forgive(&mut self, is_lost: impl Fn(&Key) -> bool) {
        for (key, entry) in &mut self.entries {
            entry.is_forgiven |= is_lost(key);
        }
    }

    /// Whether one of these keys may be lost.
    pub(super) fn has_forgiven(&self, is_meant: impl Fn(&Key) -> bool) -> bool {
        self.entries.iter().any(|(key, entry)| entry.is_forgiven && is_meant(key))
    }

    /// A topic is made from the backup of another one.
    pub(super) fn copy_topic(&mut self, from: &str, to: &str, is_in_backup: impl Fn(&Key) -> bool) {
        let copy_of = |key: &Key| match key.clone() {
            Key::Topic(topic) if topic == from => Some(Key::Topic(to.to_owned())),
            Key::Record { topic, partition, text } if topic == from => {
                Some(Key::Record { topic: to.to_owned(), partition, text })
            }
            _ => None,
        };
        let saved = self.entries.iter().filter(|(key, _)| is_in_backup(key));
        let copies = saved.filter_map(|(key, entry)| Some((copy_of(key)?, entry.clone())));
        self.entries.extend(Vec::from_iter(copies));
    }

    /// The subject to which a cluster has once given this id. Records may name it, also if the schema is deleted or lost.
    pub(super) fn subject_with_id(&self, id: &Value) -> Option<&Key> {
        let had_it = |entry: &Entry| entry.acknowledged == *id || entry.earlier.contains(id);
        let mut schemas = self.entries.iter().filter(|(key, _)| matches!(key, Key::Schema { .. }));
        schemas.find(|(_, entry)| had_it(entry)).map(|(key, _)| key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.entries.keys()
    }

    /// The keys that must be there.
    pub(super) fn owed(&self) -> impl Iterator<Item = &Key> {
        self.keys().filter(|key| !self.admits(key, None))
    }

    /// Whether a cluster may have this value for the key.
    pub(super) fn admits(&self, key: &Key, found: Option<&String>) -> bool {
        let Some(entry) = self.entries.get(key) else { return found.is_none() };
        let is_among = |values: &[Value]| values.iter().any(|value| value.admits(found));
        entry.acknowledged.admits(found)
            || is_among(&entry.doubtful)
            || (entry.is_forgiven && is_among(&entry.earlier))
    }

    /// Fails at the first key for which the cluster has a value that it may not have.
    pub(super) fn compare(&self, found: &Found) -> Result<(), Failure> {
        let Some(key) = self.keys().chain(found.keys()).find(|key| !self.admits(key, found.get(key))) else {
            return Ok(());
        };
        let acknowledged = self.entries.get(key).map_or(&Value::Absent, |entry| &entry.acknowledged);
        let detail = format!("{key:?}: acknowledged {acknowledged:?}, found {:?}", found.get(key));
        Err(match found.get(key) {
            None => Failure::new(Oracle::NothingIsLost, "something acknowledged is gone", detail),
            Some(_) => Failure::new(Oracle::SuccessIsTrue, "a value is not the acknowledged one", detail),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> Key {
        Key::Offset { group: "billing".to_owned() }
    }

    fn broken(ledger: &Ledger, value: Option<&str>) -> Option<Oracle> {
        let found = Found::from_iter(value.map(|value| (key(), value.to_owned())));
        ledger.compare(&found).err().map(|failure| failure.oracle)
    }

    #[test]
    fn only_the_last_acknowledged_value_or_a_doubtful_one_passes() {
        let mut ledger = Ledger::default();
        assert_eq!(broken(&ledger, Some("1")), Some(Oracle::SuccessIsTrue), "nobody wrote that");
        ledger.acknowledge(key(), Value::of(1));
        ledger.doubt(key(), Value::of(2));
        ledger.acknowledge(key(), Value::of(3));
        assert_eq!(broken(&ledger, Some("3")), None);
        assert_eq!(broken(&ledger, Some("2")), None);
        assert_eq!(broken(&ledger, Some("1")), Some(Oracle::SuccessIsTrue));
        assert_eq!(broken(&ledger, None), Some(Oracle::NothingIsLost));
        ledger.acknowledge(key(), Value::Absent);
        assert_eq!(broken(&ledger, Some("3")), Some(Oracle::SuccessIsTrue), "what was deleted is back");
    }

    #[test]
    fn a_forgiven_loss_covers_earlier_values_and_no_later_one() {
        let mut ledger = Ledger::default();
        ledger.acknowledge(key(), Value::of(1));
        ledger.acknowledge(key(), Value::of(2));
        ledger.forgive(|_| false);
        assert_eq!(broken(&ledger, None), Some(Oracle::NothingIsLost));
        ledger.forgive(|_| true);
        assert_eq!(broken(&ledger, None), None);
        assert_eq!(broken(&ledger, Some("1")), None);
        assert_eq!(broken(&ledger, Some("7")), Some(Oracle::SuccessIsTrue));
        ledger.acknowledge(key(), Value::of(3));
        assert_eq!(broken(&ledger, None), Some(Oracle::NothingIsLost));
    }
}
