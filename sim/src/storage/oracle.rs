//! Checks that a recovered log has every acknowledged record, and none that was removed or never written (O40).

use crate::shared::rng::Rng;
use highwater_broker::storage::log::{DataDirError, Log, LogError};
use highwater_core::batch::{complete_batches, records};
use highwater_core::ids::{Offset, TopicId};
use highwater_core::sorted::SortedMap;
use std::io;

/// The reason why a run of the storage driver has failed.
#[derive(Debug, thiserror::Error)]
pub enum StorageViolation {
    #[error("O40: the data directory does not open after a crash: {0}")]
    DataDir(#[from] DataDirError),
    #[error("O40: a log is unusable after a crash: {0}")]
    Log(#[from] LogError),
    #[error("O40: a log is unreadable after a crash: {0}")]
    Read(#[from] io::Error),
    #[error("O40: after a crash, {0}")]
    Contents(String),
}

/// A random number that identifies a record. Its value starts with that number.
pub(super) type RecordId = u64;

/// Whether a record has the one key that many records share, so that compaction may remove it.
pub(super) const fn has_shared_key(id: RecordId) -> bool {
    id.is_multiple_of(2)
}

/// The records of a log between two operations that remove records.
#[derive(Clone, Debug)]
pub(super) struct LogVersion {
    pub(super) topic_id: TopicId,
    pub(super) records: SortedMap<Offset, RecordId>,
    /// The log may have deleted the records below this offset.
    pub(super) start: Offset,
    /// The log must retain the records from `start` to this offset.
    pub(super) acknowledged: Offset,
    /// The log may have compacted the records below this offset.
    pub(super) compacted: Offset,
}

impl LogVersion {
    pub(super) const fn empty(topic_id: TopicId, start: Offset) -> Self {
        Self { topic_id, records: SortedMap::new(), start, acknowledged: start, compacted: start }
    }

    /// Whether a crash can turn this version into a log with the records `actual` that ends at `end`.
    fn explains(&self, actual: &SortedMap<Offset, RecordId>, end: Offset) -> bool {
        let required = self.start..end.max(self.acknowledged);
        let may_lack = |offset: &Offset, id: RecordId| {
            !required.contains(offset) || (*offset < self.compacted && has_shared_key(id))
        };
        actual.iter().all(|(offset, id)| self.records.get(offset) == Some(id))
            && self.records.iter().all(|(offset, id)| actual.contains_key(offset) || may_lack(offset, *id))
    }
}

/// The states that one log may have after a crash.
#[derive(Debug)]
pub(super) struct LogOracle {
    pub(super) topic: &'static str,
    pub(super) current: LogVersion,
    /// The versions that can return, because the operation that replaced them is not known to be durable.
    pub(super) earlier: Vec<LogVersion>,
}

pub(super) fn random_topic_id(rng: &mut Rng) -> TopicId {
    TopicId(std::array::from_fn(|_| rng.next_u64() as u8))
}

impl LogOracle {
    pub(super) fn new(topic: &'static str, rng: &mut Rng) -> Self {
        Self { topic, current: LogVersion::empty(random_topic_id(rng), Offset::ZERO), earlier: Vec::new() }
    }

    /// Records the start of an operation that removes the records from `from` on.
    pub(super) fn start_removal(&mut self, from: Offset) {
        self.earlier.push(self.current.clone());
        for version in self.earlier.iter_mut().chain([&mut self.current]) {
            version.acknowledged = version.acknowledged.min(from);
        }
        self.current.records.retain(|offset, _| *offset < from);
    }

    /// Checks a recovered log, and continues from its state.
    pub(super) fn check(&mut self, topic_id: TopicId, log: &Log) -> Result<(), StorageViolation> {
        let actual = read_records(log)?;
        let end = log.end();
        let mut versions = self.earlier.iter().chain(std::slice::from_ref(&self.current));
        let Some(version) =
            versions.rfind(|version| version.topic_id == topic_id && version.explains(&actual, end))
        else {
            return Err(StorageViolation::Contents(format!("{actual:?} up to {end} contradicts {self:?}")));
        };
        let mut recovered = version.clone();
        recovered.records.retain(|offset, _| *offset < end);
        recovered.start = log.log_start();
        recovered.acknowledged = recovered.acknowledged.min(end);
        recovered.compacted = recovered.compacted.min(end);
        self.current = recovered;
        Ok(())
    }
}

fn read_records(log: &Log) -> Result<SortedMap<Offset, RecordId>, StorageViolation> {
    let plan = log.read(log.log_start(), usize::MAX >> 1, log.end(), true)?;
    plan.check()?;
    let mut actual = SortedMap::new();
    for (_, batch) in complete_batches(plan.read()?) {
        for record in records(&batch).expect("the batch is verified") {
            let record = record.expect("the batch is verified");
            let id = record.value.and_then(|value| value.first_chunk().copied());
            actual.insert(record.offset, RecordId::from_be_bytes(id.expect("each value starts with an id")));
        }
    }
    Ok(actual)
}
