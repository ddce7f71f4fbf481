//! Scaled-down broker settings, with which a run of a few seconds and kilobytes reaches the limits that a real
//! node reaches after days and gigabytes.

/// The highest epoch of a transactional producer in simulations. A run is too short to exhaust the real maximum
/// of 32,767.
pub(crate) const TRANSACTION_EPOCH_MAX: i16 = 12;

/// Scaled-down settings with which a short run reaches the broker's size and time limits. Every production
/// broker in a simulation uses them, unless the run chooses other values.
#[cfg(madsim)]
pub(crate) const SMALL_SCALE: [(&str, i64); 17] = [
    ("highwater.checkpoint.grown.bytes", 8 << 10),
    ("highwater.checkpoint.rolled.interval.ms", 10),
    ("highwater.cleaner.step.bytes", 1 << 10),
    ("highwater.cleaner.steps.per.turn", 8),
    ("highwater.disk.full.check.interval.ms", 20),
    ("highwater.disk.spare.bytes", 4 << 10),
    ("highwater.election.wait.ms", 4000),
    ("highwater.journal.append.bytes.max", 2 << 10),
    ("highwater.journal.bytes", 64 << 10),
    ("highwater.journal.checkpoint.interval.ms", 200),
    ("highwater.metadata.spare.bytes", 1 << 10),
    ("highwater.scrub.initial.delay.ms", 300),
    ("highwater.scrub.interval.ms", 5000),
    ("highwater.scrub.read.bytes.max", 4 << 10),
    ("highwater.segment.bytes.min", 1 << 10),
    ("highwater.transaction.epoch.max", TRANSACTION_EPOCH_MAX as i64),
    ("log.flush.offset.checkpoint.interval.ms", 150),
];

/// Candidate values for the size limits at which simulated brokers split their work into steps. A run picks one
/// value for each setting; the last value is the broker's default.
#[cfg(madsim)]
pub(crate) const SMALL_STEPS: [(&str, &[&str]); 5] = [
    ("controller.quorum.fetch.max.bytes", &["500", "4000", "1048576"]),
    ("controller.quorum.fetch.snapshot.max.bytes", &["1000", "4000", "1048576"]),
    ("highwater.log.step.bytes", &["1024", "8192", "1048576"]),
    ("highwater.transaction.aborted.per.read.max", &["1", "3", "500"]),
    ("highwater.transaction.large.partitions.min", &["2", "2", "16"]),
];

/// Candidate values for the settings of simulated brokers that use an object store. A run picks one value for
/// each setting.
#[cfg(madsim)]
pub(crate) const SMALL_STORE: [(&str, &[&str]); 20] = [
    ("highwater.tiering.url", &["sim://bucket"]),
    ("highwater.tiering.backup", &["false", "false", "true"]),
    ("highwater.tiering.piece.bytes", &["1500", "5000", "20000"]),
    ("highwater.tiering.block.bytes", &["900", "3000", "8000"]),
    ("highwater.tiering.page.entries", &["2", "3", "16"]),
    ("highwater.tiering.interval.ms", &["150", "600"]),
    ("highwater.tiering.metadata.interval.ms", &["200", "500"]),
    ("highwater.tiering.delete.delay.ms", &["1500", "3000"]),
    ("highwater.tiering.request.timeout.ms", &["1000"]),
    ("highwater.tiering.read.memory.bytes", &["6000", "40000", "1000000"]),
    ("highwater.tiering.upload.memory.bytes", &["1", "30000", "1000000"]),
    ("log.segment.bytes", &["1024", "4096"]),
    ("remote.fetch.max.wait.ms", &["50", "500"]),
    ("remote.list.offsets.request.timeout.ms", &["1000"]),
    ("remote.log.manager.copier.thread.pool.size", &["2", "10"]),
    ("remote.log.manager.copy.max.bytes.per.second", &["300000", "9223372036854775807"]),
    ("remote.log.manager.task.interval.ms", &["50", "200"]),
    ("remote.log.manager.task.retry.backoff.ms", &["20"]),
    ("remote.log.manager.task.retry.backoff.max.ms", &["400"]),
    ("remote.log.reader.threads", &["2", "10"]),
];
