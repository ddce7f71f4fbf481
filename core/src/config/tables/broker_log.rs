//! Definitions of the broker settings for partition logs, based on Apache Kafka 4.4.

use crate::config::definition::{ValidValues, definitions};
use crate::config::value::SEGMENT_BYTES_FLOOR;

definitions! {
    /// The definitions of the broker settings for partition logs.
    LOG:

    "compression.gzip.level", Int, Some("-1"), ValidValues::GzipLevel, Medium, ClusterWide, Implemented,
        "Compression level that the broker uses when compression.type is 'gzip'. Level 1 is the fastest, \
         9 gives the smallest output, and -1 selects gzip's own default.";
    "compression.lz4.level", Int, Some("9"), ValidValues::Between(1, 17), Medium, ClusterWide, Accepted,
        "Level at which Kafka compresses with lz4. Highwater's lz4 has only one level.";
    "compression.type", String, Some("producer"),
        ValidValues::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), High, ClusterWide, Implemented,
        "Codec in which records are stored. 'producer' keeps the codec that each producer used. With any \
         other value, the broker recompresses batches that arrive in a different codec, which costs \
         processor time.";
    "compression.zstd.level", Int, Some("3"), ValidValues::Between(-131072, 22), Medium, ClusterWide, Implemented,
        "Compression level that the broker uses when compression.type is 'zstd'. Higher levels compress \
         better but are slower. Negative levels are the fastest.";
    "cordoned.log.dirs", List, Some(""), ValidValues::Any, Medium, PerBroker, Refused,
        "Data directories in which Kafka places no new replicas. To empty a Highwater broker and keep it \
         empty, run `highwater cluster decommission`.";
    "delete.records.purgatory.purge.interval.requests", Int, Some("1"),
        ValidValues::Any, Medium, ReadOnly, Accepted,
        "Number of DeleteRecords requests after which Kafka cleans up its list of delayed requests.";
    "highwater.acks.durable", Boolean, Some("true"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether the broker waits until records are on the disks of the in-sync replicas before it \
         acknowledges a write with acks=all. With false, the newest records are lost if all replicas \
         lose power at the same time. The default is false with --ephemeral and in test clusters. A topic \
         setting of the same name overrides this value.";
    "highwater.checkpoint.grown.bytes", Long, Some("1048576"), ValidValues::AtLeast(1024), Low, ReadOnly, Implemented,
        "Threshold, in bytes, for flushing a log to disk in the background. The broker flushes an idle \
         log once the log holds this much unflushed data. For a log that is still receiving writes, the \
         threshold is 64 times as high. These flushes shorten crash recovery, which reads only the data \
         written since the last flush.";
    "highwater.checkpoint.rolled.interval.ms", Long, Some("1000"), ValidValues::AtLeast(1), Low, ClusterWide, Implemented,
        "Minimum time, in milliseconds, between background flushes. The broker flushes a log in the \
         background when the log starts a new segment, or when enough unflushed data has accumulated (see \
         highwater.checkpoint.grown.bytes). A longer interval reduces disk load. After one interval \
         without writes, a log counts as idle, so less data is needed to trigger a flush.";
    "highwater.cleaner.step.bytes", Int, Some("1048576"), ValidValues::AtLeast(1024), Low, ClusterWide, Implemented,
        "Bytes of a log that compaction reads at a time.";
    "highwater.cleaner.steps.per.turn", Int, Some("32"), ValidValues::Between(1, 1024), Low, ClusterWide, Implemented,
        "Number of compaction steps that the broker runs before it turns to other work, such as \
         retention. Each step reads the number of bytes given by highwater.cleaner.step.bytes. A shutdown \
         waits for at most this many steps.";
    "highwater.clock.jump.wait.ms", Long, Some("3600000"), ValidValues::AtLeast(0), Low, ClusterWide, Implemented,
        "Milliseconds that a node waits before it trusts its system clock again, after the clock has \
         jumped by more than a minute. During the wait, records, tombstones, producer ids and committed \
         offsets expire as if the clock had not jumped. A node that was down for more than about ten \
         minutes treats that downtime as a clock jump. 0 turns the wait off.";
    "highwater.disk.free.bytes.min", Long, Some("1073741824"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Bytes of free disk space below which the broker logs a warning; 0 turns the warning off.";
    "highwater.disk.full.check.interval.ms", Long, Some("1000"), ValidValues::AtLeast(1), Low, ClusterWide, Implemented,
        "Milliseconds between checks for free space while the disk is full.";
    "highwater.disk.spare.bytes", Long, Some("4194304"), ValidValues::AtLeast(4096), Low, ReadOnly, Implemented,
        "Bytes of disk space held in reserve. If the disk fills up, the broker uses this space to finish \
         the batches that it is writing. The broker never reserves more than 1/32 of the disk.";
    "highwater.disk.stall.ms", Long, Some("10000"), ValidValues::AtLeast(1000), Low, ClusterWide, Implemented,
        "Milliseconds that a disk write or disk sync may block before the broker gives up its partition \
         leaderships. The broker counts as healthy again once its disk has responded promptly for this \
         many milliseconds.";
    "highwater.journal.append.bytes.max", Int, Some("32768"), ValidValues::Between(1, 1_048_576), Low, ReadOnly, Implemented,
        "Maximum bytes that one partition may write to the shared journal for a single disk sync (see \
         highwater.journal.bytes). Larger writes bypass the journal, and the broker syncs the partition's \
         own files. Bulk data is therefore written only once.";
    "highwater.journal.bytes", Int, Some("33554432"), ValidValues::Between(0, 268_435_456), Low, ReadOnly, Implemented,
        "Size of the journal in bytes. The journal collects small writes from all topics that have \
         highwater.acks.durable=true, so that one disk sync makes all those writes durable. The broker \
         creates the journal on first use, and limits it to 1/32 of the free disk space. A value below \
         4096 turns the journal off.";
    "highwater.journal.checkpoint.interval.ms", Long, Some("15000"), ValidValues::Between(1, 3_600_000), Low, ReadOnly, Implemented,
        "Milliseconds after which the broker syncs the files of partitions that have written to the \
         shared journal (see highwater.journal.bytes). The broker syncs those files earlier if the \
         journal is half full.";
    "highwater.log.step.bytes", Int, Some("1048576"), ValidValues::Between(1024, 1_048_576), Low, ReadOnly, Implemented,
        "Bytes of a log that the broker handles in one step of a long task. The broker works in steps \
         when it loads a coordinator's state, recovers a log, writes a compacted segment, calculates lag \
         or reads dead-letter records. Lower the value only for tests.";
    "highwater.metadata.spare.bytes", Int, Some("262144"), ValidValues::AtLeast(1024), Low, ReadOnly, Implemented,
        "Bytes of disk space reserved for the metadata log, so that you can still delete topics when the \
         disk is full.";
    "highwater.scrub.bytes.per.second", Long, Some("4194304"),
        ValidValues::AtLeast(0), Low, ClusterWide, Implemented,
        "Bytes per second at which the broker scrubs (rereads) the segments that no longer receive \
         writes. Scrubbing aims to find damaged records while another replica still has an intact copy. 0 \
         turns scrubbing off.";
    "highwater.scrub.initial.delay.ms", Long, Some("300000"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Milliseconds that the broker waits after startup before it first scrubs its logs. Scrubbing \
         looks for damage in the segments that no longer receive writes.";
    "highwater.scrub.interval.ms", Long, Some("86400000"), ValidValues::AtLeast(1000), Low, ReadOnly, Implemented,
        "Minimum milliseconds between the starts of two scrub passes. In each pass, the broker looks for \
         damage in the segments that no longer receive writes.";
    "highwater.scrub.read.bytes.max", Int, Some("1048576"), ValidValues::AtLeast(1024), Low, ClusterWide, Implemented,
        "Maximum bytes per read when the broker scrubs its segments (rereads them to find damage).";
    "highwater.segment.bytes.min", Int, Some("1048576"),
        ValidValues::AtLeast(SEGMENT_BYTES_FLOOR), Low, ReadOnly, Implemented,
        "The smallest value that segment.bytes and log.segment.bytes may be set to. The default is \
         Kafka's limit. If a test needs to fill a segment with only a few records, lower this value on \
         every node.";
    "log.cleaner.backoff.ms", Long, Some("15000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds between rounds of compaction. Lower it to make compacted topics shrink sooner.";
    "log.cleaner.dedupe.buffer.size", Long, Some("134217728"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Bytes of memory in which compaction tracks record keys. With more memory, compaction needs fewer \
         passes over a large log.";
    "log.cleaner.delete.retention.ms", Long, Some("86400000"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which a compacted topic retains a tombstone, the record that marks a key as \
         deleted. A consumer that is offline for longer can miss deletions, so choose a value above your \
         consumers' longest downtime. A topic can override this setting with delete.retention.ms.";
    "log.cleaner.enable", Boolean, Some("true"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the broker compacts topics whose cleanup.policy includes 'compact'. Without compaction, \
         these topics, including __consumer_offsets, grow without limit.";
    "log.cleaner.io.buffer.load.factor", Double, Some("0.9"), ValidValues::Any, Medium, ClusterWide, Accepted,
        "How full Kafka's key buffer (log.cleaner.dedupe.buffer.size) may become in one compaction pass, \
         as a fraction.";
    "log.cleaner.io.buffer.size", Int, Some("524288"), ValidValues::AtLeast(0), Medium, ClusterWide, Accepted,
        "Size in bytes of the buffers through which Kafka's log cleaner reads and writes.";
    "log.cleaner.io.max.bytes.per.second", Double, Some("1.7976931348623157E308"),
        ValidValues::Any, Medium, ClusterWide, Accepted,
        "Maximum bytes per second that Kafka's log cleaner may read and write.";
    "log.cleaner.max.compaction.lag.ms", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Maximum time, in milliseconds, before a record is due for compaction, no matter how little new \
         data the log has. Use this setting if deleted data must be gone by a deadline. A topic can \
         override this setting with max.compaction.lag.ms.";
    "log.cleaner.min.cleanable.ratio", Double, Some("0.5"),
        ValidValues::Fraction(1.0), Medium, ClusterWide, Implemented,
        "Threshold for compaction, from 0 to 1. The broker compacts a log once uncompacted data makes up \
         this fraction of the log. Lower values save disk space but cause more reading and writing. A \
         topic can override this setting with min.cleanable.dirty.ratio.";
    "log.cleaner.min.compaction.lag.ms", Long, Some("0"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which a new record is protected from compaction, so that consumers can see \
         every value of a key. A topic can override this setting with min.compaction.lag.ms.";
    "log.cleaner.threads", Int, Some("1"), ValidValues::AtLeast(0), Medium, ClusterWide, Accepted,
        "Number of threads with which Kafka compacts logs. Highwater always uses one thread.";
    "log.cleanup.policy", List, Some("delete"),
        ValidValues::OneOf(&["compact", "delete"]), Medium, ClusterWide, Implemented,
        "What happens to old records: 'delete' removes them by age and size, and 'compact' keeps only the \
         newest record for each key. You can specify both. An empty list keeps everything. A topic can \
         override this setting with cleanup.policy.";
    "log.dir", List, Some("./highwater-data"), ValidValues::Any, High, ReadOnly, Implemented,
        "Data directory of the broker, used if log.dirs is not set.";
    "log.dir.failure.timeout.ms", Long, Some("30000"), ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Milliseconds after which a Kafka broker stops if it cannot report a failed data directory to the \
         controller.";
    "log.dirs", List, None, ValidValues::Any, High, ReadOnly, Implemented,
        "Data directory of the broker. Kafka accepts a list, but Highwater accepts only one directory.";
    "log.flush.interval.messages", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(1), High, ClusterWide, Implemented,
        "Number of appended records after which a partition is flushed to the disk, if its topic is not \
         durable. The value 1 makes topics durable. A topic can override this setting with flush.messages.";
    "log.flush.interval.ms", Long, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Milliseconds after which new records are flushed to the disk. If you set no value, \
         log.flush.scheduler.interval.ms applies. A topic can override this setting with flush.ms.";
    "log.flush.offset.checkpoint.interval.ms", Int, Some("60000"),
        ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Milliseconds between recovery checkpoints. A checkpoint stores how far each log has been flushed. \
         After a crash, the broker verifies the records written since the last checkpoint, so a shorter \
         interval makes the next start faster. Values above one hour are capped at one hour.";
    "log.flush.scheduler.interval.ms", Long, Some("9223372036854775807"),
        ValidValues::Any, High, ReadOnly, Implemented,
        "Milliseconds after which new records are flushed to the disk, if log.flush.interval.ms is not \
         set. The time counts from the arrival of a partition's oldest unflushed record. In Kafka, this \
         setting also determines how often the broker looks for logs to flush.";
    "log.flush.start.offset.checkpoint.interval.ms", Int, Some("60000"),
        ValidValues::AtLeast(0), High, ReadOnly, Accepted,
        "Milliseconds between Kafka's checkpoints of log start offsets.";
    "log.index.interval.bytes", Int, Some("4096"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Bytes of records after which the broker adds another entry to a log's index. A smaller value \
         lets the broker find an offset faster, but makes the index larger. A topic can override this \
         setting with index.interval.bytes.";
    "log.index.size.max.bytes", Int, Some("10485760"), ValidValues::AtLeast(4), Medium, ClusterWide, Implemented,
        "Maximum size in bytes of a segment's index. When the index reaches this size, the partition \
         begins a new segment, even if the current segment is not full. A topic can override this setting \
         with segment.index.bytes.";
    "log.initial.task.delay.ms", Long, Some("30000"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Milliseconds from the start of the broker until it first deletes or compacts old records.";
    "log.local.retention.bytes", Long, Some("-2"), ValidValues::AtLeast(-2), Medium, ClusterWide, Implemented,
        "Bytes of a tiered partition that stay on the local disk. With -2, the broker uses the value of \
         retention.bytes. With -1, there is no limit. The broker deletes local data in whole segments, and \
         only after they have been uploaded to the object store. If the disk is nearly full, the broker \
         deletes uploaded segments early. A topic can override this setting with local.retention.bytes.";
    "log.local.retention.ms", Long, Some("-2"), ValidValues::AtLeast(-2), Medium, ClusterWide, Implemented,
        "Milliseconds for which the records of a tiered topic stay on the local disk. With -2, the broker \
         uses the value of retention.ms. With -1, there is no limit. The broker deletes local data in \
         whole segments, and only after they have been uploaded to the object store. If the disk is nearly \
         full, the broker deletes uploaded segments early. A topic can override this setting with \
         local.retention.ms.";
    "log.message.timestamp.after.max.ms", Long, Some("3600000"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds by which a record's timestamp may be ahead of the broker's clock. The broker refuses \
         records whose timestamps are further ahead. The limit applies only if message.timestamp.type is \
         'CreateTime'. A topic can override this setting with message.timestamp.after.max.ms.";
    "log.message.timestamp.before.max.ms", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds by which a record's timestamp may be behind the broker's clock; the broker refuses \
         older records. The limit applies only if message.timestamp.type is 'CreateTime'. A topic can \
         override this setting with message.timestamp.before.max.ms.";
    "log.message.timestamp.type", String, Some("CreateTime"),
        ValidValues::OneOf(&["CreateTime", "LogAppendTime"]), Medium, ClusterWide, Implemented,
        "Which clock sets a record's timestamp: the producer's with 'CreateTime', the broker's with \
         'LogAppendTime'. A topic can override this setting with message.timestamp.type.";
    "log.preallocate", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether the broker reserves disk space for a segment in advance. Reserving space makes flushes \
         faster, but partitions with little data use more disk space than they need. A topic can override \
         this setting with 'preallocate'.";
    "log.remote.copy.lag.bytes", Long, Some("-1"), ValidValues::AtLeast(-1), Medium, ClusterWide, Implemented,
        "Upload delay, measured in bytes. A segment is uploaded to the object store once this many bytes \
         have been written to the partition's later segments, or once remote.copy.lag.ms has passed, \
         whichever comes first. With -1, the broker uses the value of local.retention.bytes. If either \
         this value or remote.copy.lag.ms is 0, there is no delay. With highwater.tiering.backup=true, the \
         broker ignores this setting. A topic can override this setting with remote.copy.lag.bytes.";
    "log.remote.copy.lag.ms", Long, Some("0"), ValidValues::AtLeast(-1), Medium, ClusterWide, Implemented,
        "Milliseconds that the broker waits before it uploads a finished segment (one that no longer \
         receives writes) to the object store. With -1, the broker uses the value of local.retention.ms. \
         With 0, there is no delay. With highwater.tiering.backup=true, the broker ignores this setting. A \
         topic can override this setting with remote.copy.lag.ms.";
    "log.retention.bytes", Long, Some("-1"), ValidValues::Any, High, ClusterWide, Implemented,
        "Bytes that each partition may hold before its oldest segments are deleted; -1 sets no limit. A \
         topic can override this setting with retention.bytes.";
    "log.retention.check.interval.ms", Long, Some("300000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Milliseconds between retention checks, in which the broker looks for old segments to delete. The \
         broker checks its free disk space at the same interval.";
    "log.retention.hours", Int, Some("168"), ValidValues::Any, High, ReadOnly, Implemented,
        "Hours for which records are kept if neither log.retention.ms nor log.retention.minutes is set; \
         -1 keeps them forever.";
    "log.retention.minutes", Int, None, ValidValues::Any, High, ReadOnly, Implemented,
        "Minutes for which records are kept if log.retention.ms is not set; -1 keeps them forever.";
    "log.retention.ms", Long, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Milliseconds for which records are kept; -1 keeps them forever. This setting takes precedence \
         over log.retention.minutes, which takes precedence over log.retention.hours. A topic can \
         override this setting with retention.ms.";
    "log.roll.hours", Int, Some("168"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Maximum age of a partition's current segment, in hours. Once the segment is older, the next \
         record starts a new segment. This setting applies only if log.roll.ms is not set.";
    "log.roll.jitter.hours", Int, Some("0"), ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "The same as log.roll.jitter.ms, but in hours. This setting applies only if log.roll.jitter.ms is \
         not set.";
    "log.roll.jitter.ms", Long, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Milliseconds by which a partition may begin a new segment earlier than log.roll.ms requires. \
         This variation keeps partitions from all starting new segments at the same moment. If you set no \
         value, log.roll.jitter.hours applies. A topic can override this setting with segment.jitter.ms.";
    "log.roll.ms", Long, None, ValidValues::Any, High, ClusterWide, Implemented,
        "Maximum age of a partition's current segment, in milliseconds. Once the segment is older, the \
         next record starts a new segment, even if the current one is not full. The age is measured with \
         the records' timestamps. If you set no value, log.roll.hours applies. A topic can override this \
         setting with segment.ms.";
    "log.segment.bytes", Int, Some("1073741824"), ValidValues::SegmentBytes, High, ClusterWide, Implemented,
        "Size in bytes at which a partition begins a new segment file. Retention deletes only whole \
         segments, so smaller segments free disk space sooner. A topic can override this setting with \
         segment.bytes.";
    "log.segment.delete.delay.ms", Long, Some("60000"), ValidValues::AtLeast(0), High, ClusterWide, Implemented,
        "Milliseconds for which the files of deleted segments and topics stay on the disk, so that reads \
         in progress can finish. For deleted segments, a topic can override this setting with \
         file.delete.delay.ms.";
    "max.decompressed.message.bytes", Int, Some("2147483639"),
        ValidValues::Between(1, 2147483639), Medium, ClusterWide, Implemented,
        "Maximum decompressed size, in bytes, of a single record in a compressed batch. A topic setting \
         of the same name overrides this value.";
    "message.max.bytes", Int, Some("1048588"), ValidValues::AtLeast(0), High, ClusterWide, Implemented,
        "Size in bytes of the largest record batch that the broker accepts. For a compressed batch, the \
         limit applies to the compressed size. A topic can override this setting with max.message.bytes.";
    "min.insync.replicas", Int, Some("1"), ValidValues::AtLeast(1), High, ClusterWide, Implemented,
        "Number of replicas that must be in sync for a write with acks=all to succeed. If it is not set, it \
         is 2 for a partition with three or more replicas, and otherwise 1. The value is capped at the \
         partition's number of replicas. A topic setting of the same name overrides this value.";
    "num.recovery.threads.per.data.dir", Int, Some("2"), ValidValues::AtLeast(1), High, ClusterWide, Accepted,
        "Number of threads with which Kafka recovers the logs of a data directory during broker startup.";
    "producer.id.expiration.check.interval.ms", Int, Some("600000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Milliseconds between checks for producers that have been idle for producer.id.expiration.ms.";
    "producer.id.expiration.ms", Int, Some("86400000"), ValidValues::AtLeast(1), Low, ClusterWide, Implemented,
        "Milliseconds for which a partition remembers an idempotent producer that sends nothing. If the \
         producer retries a batch after this time, the partition cannot recognise the batch as a \
         duplicate.";
    "unclean.leader.election.enable", Boolean, Some("false"), ValidValues::Any, High, ClusterWide, Implemented,
        "Whether an out-of-sync replica may become leader when no replica with all records is available. \
         The partition becomes available sooner, but loses any acknowledged records that the new leader \
         does not have. A topic setting of the same name overrides this value.";
    "unclean.leader.election.interval.ms", Long, Some("300000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Milliseconds between checks in which Kafka looks for partitions that need an unclean leader \
         election.";
}
