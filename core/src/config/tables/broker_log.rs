//! Definitions of the broker settings for partition logs, based on Apache Kafka 4.4.

use crate::config::definition::{ValidValues, definitions};
use crate::config::value::SEGMENT_BYTES_FLOOR;

definitions! {
    /// The definitions of the broker settings for partition logs.
    LOG:

    "compression.gzip.level", Int, Some("-1"), ValidValues::GzipLevel, Medium, ClusterWide, Implemented,
        "Level for batches that compression.type makes the broker compress with gzip: 1 is fast, 9 is \
         small, -1 is gzip's own default.";
    "compression.lz4.level", Int, Some("9"), ValidValues::Between(1, 17), Medium, ClusterWide, Accepted,
        "Level at which Kafka compresses with lz4. This broker's lz4 has only one level.";
    "compression.type", String, Some("producer"),
        ValidValues::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), High, ClusterWide, Implemented,
        "Codec in which records are stored. 'producer' keeps what each producer sent; any other value \
         makes the broker recompress batches that arrive in a different codec, which costs processor \
         time.";
    "compression.zstd.level", Int, Some("3"), ValidValues::Between(-131072, 22), Medium, ClusterWide, Implemented,
        "Level for batches that compression.type makes the broker compress with zstd. Higher is \
         smaller and slower; negative levels are the fastest.";
    "cordoned.log.dirs", List, Some(""), ValidValues::Any, Medium, PerBroker, Accepted,
        "Data directories in which Kafka places no new replicas.";
    "delete.records.purgatory.purge.interval.requests", Int, Some("1"),
        ValidValues::Any, Medium, ReadOnly, Accepted,
        "Number of DeleteRecords requests after which Kafka clears its list of waiting ones.";
    "highwater.acks.durable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether a producer with acks=all is acknowledged only once the records are on the disks of the \
         in-sync replicas. Turn it on if records must survive a power cut of every replica at once. \
         Topics can override it.";
    "highwater.checkpoint.grown.bytes", Long, Some("1048576"), ValidValues::AtLeast(1024), Low, ReadOnly, Implemented,
        "Bytes of growth after which a log is flushed once it is idle. A busy log is flushed after 64 \
         times this amount. Crash recovery reads only the data written since that flush.";
    "highwater.checkpoint.rolled.interval.ms", Long, Some("1000"), ValidValues::AtLeast(1), Low, ClusterWide, Implemented,
        "Minimum milliseconds between two checkpoints of finished segments or grown logs, which limits \
         their disk load. A log with no append for this long counts as idle.";
    "highwater.cleaner.step.bytes", Int, Some("1048576"), ValidValues::AtLeast(1024), Low, ClusterWide, Implemented,
        "Bytes that compaction reads in one step.";
    "highwater.cleaner.steps.per.turn", Int, Some("32"), ValidValues::Between(1, 1024), Low, ClusterWide, Implemented,
        "Steps of compaction after which the broker does other work that is due, such as retention. A \
         shutdown waits for at most this many steps.";
    "highwater.clock.jump.wait.ms", Long, Some("3600000"), ValidValues::AtLeast(0), Low, ClusterWide, Implemented,
        "Milliseconds for which a node distrusts its wall clock after a jump of more than a minute. \
         Only then do records, tombstones, producers and offsets expire by the new time. Downtime of \
         more than about ten minutes counts as a jump. 0 turns the wait off.";
    "highwater.disk.free.bytes.min", Long, Some("1073741824"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Bytes of free disk space below which the broker logs a warning; 0 turns the warning off.";
    "highwater.disk.full.check.interval.ms", Long, Some("1000"), ValidValues::AtLeast(1), Low, ClusterWide, Implemented,
        "Milliseconds between two checks whether a disk that was full has free space again.";
    "highwater.disk.spare.bytes", Long, Some("4194304"), ValidValues::AtLeast(4096), Low, ReadOnly, Implemented,
        "Bytes that the broker reserves for the batches that are being written when the disk becomes \
         full. It never reserves more than 1/32 of the disk.";
    "highwater.disk.stall.ms", Long, Some("10000"), ValidValues::AtLeast(1000), Low, ClusterWide, Implemented,
        "Milliseconds that a write or sync may block before the broker gives up its partition \
         leaderships. The broker counts as healthy again once its disk has responded promptly for the \
         same period.";
    "highwater.journal.append.bytes.max", Int, Some("32768"), ValidValues::Between(1, 1_048_576), Low, ReadOnly, Implemented,
        "A partition that writes more bytes than this per sync bypasses the journal and syncs its own \
         files, so that bulk data is not written twice.";
    "highwater.journal.bytes", Int, Some("33554432"), ValidValues::Between(0, 268_435_456), Low, ReadOnly, Implemented,
        "Size of the journal, in which the small appends of all topics with highwater.acks.durable \
         share one sync. The broker creates it on first use, with at most 1/32 of the free space. A \
         value below 4096 turns it off.";
    "highwater.journal.checkpoint.interval.ms", Long, Some("15000"), ValidValues::Between(1, 3_600_000), Low, ReadOnly, Implemented,
        "Milliseconds after which the broker syncs the partitions that have appends in the journal. It \
         starts earlier if the journal is half full.";
    "highwater.log.step.bytes", Int, Some("1048576"), ValidValues::Between(1024, 1_048_576), Low, ReadOnly, Implemented,
        "Bytes of a log that the broker handles in one step when it loads a coordinator, recovers, writes \
         a compacted segment, counts a lag or reads dead-letter records. Lower it only to test such steps.";
    "highwater.metadata.spare.bytes", Int, Some("262144"), ValidValues::AtLeast(1024), Low, ReadOnly, Implemented,
        "Bytes that are reserved for the metadata log, so that topics can be deleted on a full disk.";
    "highwater.scrub.bytes.per.second", Long, Some("4194304"),
        ValidValues::AtLeast(0), Low, ClusterWide, Implemented,
        "Bytes per second at which the broker scrubs (rereads) finished segments, to find damaged \
         records while another replica still has an intact copy. 0 turns it off.";
    "highwater.scrub.initial.delay.ms", Long, Some("300000"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Milliseconds after a start before the broker first scrubs its finished segments.";
    "highwater.scrub.interval.ms", Long, Some("86400000"), ValidValues::AtLeast(1000), Low, ReadOnly, Implemented,
        "Minimum milliseconds between the starts of two scrub passes over the finished segments.";
    "highwater.scrub.read.bytes.max", Int, Some("1048576"), ValidValues::AtLeast(1024), Low, ClusterWide, Implemented,
        "Maximum bytes that a scrub pass reads at once.";
    "highwater.segment.bytes.min", Int, Some("1048576"),
        ValidValues::AtLeast(SEGMENT_BYTES_FLOOR), Low, ReadOnly, Implemented,
        "The smallest value that segment.bytes and log.segment.bytes may be set to. The default is \
         Kafka's limit. Lower it on every node for a test in which a few records must fill a segment.";
    "log.cleaner.backoff.ms", Long, Some("15000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds between two rounds of compaction. Lower it if compacted topics shrink too late.";
    "log.cleaner.dedupe.buffer.size", Long, Some("134217728"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Bytes of memory in which compaction remembers keys. With more of it, a large log needs fewer \
         passes.";
    "log.cleaner.delete.retention.ms", Long, Some("86400000"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which a compacted topic retains a tombstone, the record that marks a key as \
         deleted. Raise it if consumers may be offline for longer. Topics override it with \
         delete.retention.ms.";
    "log.cleaner.enable", Boolean, Some("true"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the broker compacts topics whose cleanup.policy has 'compact'. Without compaction \
         these topics, including __consumer_offsets, grow without limit.";
    "log.cleaner.io.buffer.load.factor", Double, Some("0.9"), ValidValues::Any, Medium, ClusterWide, Accepted,
        "Fraction of the cleaner's key memory that Kafka fills before it starts another pass.";
    "log.cleaner.io.buffer.size", Int, Some("524288"), ValidValues::AtLeast(0), Medium, ClusterWide, Accepted,
        "Bytes of the buffers through which Kafka's log cleaner reads and writes.";
    "log.cleaner.io.max.bytes.per.second", Double, Some("1.7976931348623157E308"),
        ValidValues::Any, Medium, ClusterWide, Accepted,
        "Bytes per second that Kafka's log cleaner may read and write.";
    "log.cleaner.max.compaction.lag.ms", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds after which a record is compacted even if little else has changed. Set it where \
         deleted data must be gone by a deadline. Topics override it with max.compaction.lag.ms.";
    "log.cleaner.min.cleanable.ratio", Double, Some("0.5"),
        ValidValues::Fraction(1.0), Medium, ClusterWide, Implemented,
        "Fraction of a log, from 0 to 1, that must be new since the last compaction before the next one \
         starts. Lower values save disk space and cost more reading and writing. Topics override it \
         with min.cleanable.dirty.ratio.";
    "log.cleaner.min.compaction.lag.ms", Long, Some("0"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which compaction leaves a new record alone, so that consumers can see every \
         value of a key. Topics override it with min.compaction.lag.ms.";
    "log.cleaner.threads", Int, Some("1"), ValidValues::AtLeast(0), Medium, ClusterWide, Accepted,
        "Threads with which Kafka compacts logs. Here it is always one.";
    "log.cleanup.policy", List, Some("delete"),
        ValidValues::OneOf(&["compact", "delete"]), Medium, ClusterWide, Implemented,
        "What happens to old records: 'delete' removes them by age and size, 'compact' keeps the \
         newest of each key. Both can be given; an empty list keeps everything. Topics override it \
         with cleanup.policy.";
    "log.dir", List, Some("./highwater-data"), ValidValues::Any, High, ReadOnly, Implemented,
        "Data directory of the broker, used if log.dirs is not set.";
    "log.dir.failure.timeout.ms", Long, Some("30000"), ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Milliseconds after which a Kafka broker stops if it cannot report a failed data directory.";
    "log.dirs", List, None, ValidValues::Any, High, ReadOnly, Implemented,
        "Data directory of the broker. Kafka takes a list; here it must be one directory.";
    "log.flush.interval.messages", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(1), High, ClusterWide, Implemented,
        "Number of appended records after which a partition is flushed to the disk. By default the \
         operating system decides when to flush. Topics override it with flush.messages.";
    "log.flush.interval.ms", Long, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Milliseconds after which new records are flushed to the disk. If it is not set, \
         log.flush.scheduler.interval.ms applies. Topics override it with flush.ms.";
    "log.flush.offset.checkpoint.interval.ms", Int, Some("60000"),
        ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Milliseconds between two checkpoints of the offset up to which each log is flushed. After a \
         crash the broker checks the records after that point, so a shorter interval makes the next \
         start faster.";
    "log.flush.scheduler.interval.ms", Long, Some("9223372036854775807"),
        ValidValues::Any, High, ReadOnly, Implemented,
        "Flush interval in milliseconds where log.flush.interval.ms is not set. Here it is a deadline \
         for each log; Kafka checks all logs at this interval.";
    "log.flush.start.offset.checkpoint.interval.ms", Int, Some("60000"),
        ValidValues::AtLeast(0), High, ReadOnly, Accepted,
        "Milliseconds between two of Kafka's checkpoints of log start offsets.";
    "log.index.interval.bytes", Int, Some("4096"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Bytes of a log between two entries of its index. A smaller value makes the first read at an \
         offset faster and the index larger. Topics override it with index.interval.bytes.";
    "log.index.size.max.bytes", Int, Some("10485760"), ValidValues::AtLeast(4), Medium, ClusterWide, Implemented,
        "Index size in bytes at which a new segment begins, even if the current segment is not full. \
         Topics override it with segment.index.bytes.";
    "log.initial.task.delay.ms", Long, Some("30000"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Milliseconds from the start of the broker until it first deletes or compacts old records.";
    "log.local.retention.bytes", Long, Some("-2"), ValidValues::AtLeast(-2), Medium, ClusterWide, Implemented,
        "Bytes of a tiered partition that stay on the disk; -2 uses retention.bytes, and -1 sets no \
         limit. Only whole segments are deleted, and only after their upload. Topics override it with \
         local.retention.bytes.";
    "log.local.retention.ms", Long, Some("-2"), ValidValues::AtLeast(-2), Medium, ClusterWide, Implemented,
        "Milliseconds for which the records of a tiered topic stay on the disk; -2 uses retention.ms, \
         and -1 sets no limit. Only whole segments are deleted, and only after their upload. Topics \
         override it with local.retention.ms.";
    "log.message.timestamp.after.max.ms", Long, Some("3600000"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds by which a record's timestamp may be ahead of the broker's clock; the broker \
         refuses records beyond that. Topics override it with message.timestamp.after.max.ms.";
    "log.message.timestamp.before.max.ms", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds by which a record's timestamp may be behind the broker's clock; the broker \
         refuses older records. Topics override it with message.timestamp.before.max.ms.";
    "log.message.timestamp.type", String, Some("CreateTime"),
        ValidValues::OneOf(&["CreateTime", "LogAppendTime"]), Medium, ClusterWide, Implemented,
        "Which clock sets a record's timestamp: the producer's with 'CreateTime', the broker's with \
         'LogAppendTime'. Topics override it with message.timestamp.type.";
    "log.preallocate", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether a segment reserves disk space before records fill it. Flushes get faster, and \
         partitions with little data take more disk than they need. Topics override it with \
         preallocate.";
    "log.remote.copy.lag.bytes", Long, Some("-1"), ValidValues::AtLeast(-1), Medium, ClusterWide, Implemented,
        "Bytes of newer records after which a finished segment is uploaded; -1 uses \
         local.retention.bytes, and 0 uploads at once. Topics override it with remote.copy.lag.bytes.";
    "log.remote.copy.lag.ms", Long, Some("0"), ValidValues::AtLeast(-1), Medium, ClusterWide, Implemented,
        "Milliseconds for which a finished segment waits for its upload; -1 uses local.retention.ms, \
         and 0 uploads at once. Topics override it with remote.copy.lag.ms.";
    "log.retention.bytes", Long, Some("-1"), ValidValues::Any, High, ClusterWide, Implemented,
        "Bytes that each partition may hold before its oldest segments are deleted; -1 sets no limit. \
         Topics override it with retention.bytes.";
    "log.retention.check.interval.ms", Long, Some("300000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Milliseconds between two checks for old segments to delete and for free disk space.";
    "log.retention.hours", Int, Some("168"), ValidValues::Any, High, ReadOnly, Implemented,
        "Hours for which records are kept if neither log.retention.ms nor log.retention.minutes is set; \
         -1 keeps them forever.";
    "log.retention.minutes", Int, None, ValidValues::Any, High, ReadOnly, Implemented,
        "Minutes for which records are kept if log.retention.ms is not set; -1 keeps them forever.";
    "log.retention.ms", Long, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Milliseconds for which records are kept; -1 keeps them forever. If it is not set, \
         log.retention.minutes applies, then log.retention.hours. Topics override it with retention.ms.";
    "log.roll.hours", Int, Some("168"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Age of a segment, in hours, after which the next record starts a new segment, if log.roll.ms \
         is not set.";
    "log.roll.jitter.hours", Int, Some("0"), ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Hours by which a partition may begin a new segment early, if log.roll.jitter.ms is not set.";
    "log.roll.jitter.ms", Long, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Milliseconds by which a partition may begin a new segment early, so that not all of them do \
         it at once. If it is not set, log.roll.jitter.hours applies. Topics override it with \
         segment.jitter.ms.";
    "log.roll.ms", Long, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Age of a segment, in milliseconds, after which the next record starts a new segment, even if \
         the current one is not full. If it is not set, log.roll.hours applies. Topics override it with \
         segment.ms.";
    "log.segment.bytes", Int, Some("1073741824"), ValidValues::SegmentBytes, High, ClusterWide, Implemented,
        "Bytes at which a partition begins a new segment file. Records are deleted by whole segments, \
         so smaller ones free disk space sooner. Topics override it with segment.bytes.";
    "log.segment.delete.delay.ms", Long, Some("60000"), ValidValues::AtLeast(0), High, ClusterWide, Implemented,
        "Milliseconds for which the files of deleted segments and topics stay on the disk, so that \
         running reads can finish. Topics override it for their segments with file.delete.delay.ms.";
    "max.decompressed.message.bytes", Int, Some("2147483639"),
        ValidValues::Between(1, 2147483639), Medium, ClusterWide, Implemented,
        "Bytes of the largest record that the broker accepts in a compressed batch, after decompression. \
         Topics override it under the same name.";
    "message.max.bytes", Int, Some("1048588"), ValidValues::AtLeast(0), High, ClusterWide, Implemented,
        "Bytes of the largest record batch that the broker accepts, compressed as it is sent. Topics \
         override it with max.message.bytes.";
    "min.insync.replicas", Int, Some("1"), ValidValues::AtLeast(1), High, ClusterWide, Implemented,
        "Replicas that must be in sync for a write with acks=all to succeed. With three replicas, 2 \
         lets one fail without losing records or refusing writes. Topics can override it.";
    "num.recovery.threads.per.data.dir", Int, Some("2"), ValidValues::AtLeast(1), High, ClusterWide, Accepted,
        "Threads with which Kafka recovers the logs of a data directory at its start.";
    "producer.id.expiration.check.interval.ms", Int, Some("600000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Milliseconds between two checks for producers that were silent for producer.id.expiration.ms.";
    "producer.id.expiration.ms", Int, Some("86400000"), ValidValues::AtLeast(1), Low, ClusterWide, Implemented,
        "Milliseconds for which a partition remembers an idempotent producer that sends nothing. After \
         that it no longer detects a retried batch as a duplicate.";
    "unclean.leader.election.enable", Boolean, Some("false"), ValidValues::Any, High, ClusterWide, Implemented,
        "Whether an out-of-sync replica may become leader when no replica with all records is \
         available. The partition is back sooner, and records that were acknowledged are lost. Topics \
         can override it.";
    "unclean.leader.election.interval.ms", Long, Some("300000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Milliseconds between two checks for partitions in which Kafka lets an incomplete replica \
         lead.";
}
