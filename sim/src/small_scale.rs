//! The settings with which a run of a few seconds and kilobytes meets what a real node meets in days and gigabytes.

/// The last epoch of a transactional producer. A run is too short to use up 32,767.
pub(crate) const TRANSACTION_EPOCH_MAX: i16 = 12;

/// The settings of every whole node, unless a run draws its own.
#[cfg(madsim)]
pub(crate) const SMALL_SCALE: [(&str, i64); 13] = [
    ("highwater.checkpoint.grown.bytes", 8 << 10),
    ("highwater.checkpoint.rolled.interval.ms", 10),
    ("highwater.cleaner.step.bytes", 1 << 10),
    ("highwater.cleaner.steps.per.turn", 8),
    ("highwater.disk.full.check.interval.ms", 20),
    ("highwater.disk.spare.bytes", 4 << 10),
    ("highwater.metadata.spare.bytes", 1 << 10),
    ("highwater.scrub.initial.delay.ms", 300),
    ("highwater.scrub.interval.ms", 5000),
    ("highwater.scrub.read.bytes.max", 4 << 10),
    ("highwater.segment.bytes.min", 1 << 10),
    ("highwater.transaction.epoch.max", TRANSACTION_EPOCH_MAX as i64),
    ("log.flush.offset.checkpoint.interval.ms", 150),
];
