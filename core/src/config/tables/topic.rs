//! Definitions of the topic settings. Names, types, defaults and ranges follow Apache Kafka 4.4.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of all topic settings.
    TOPIC:

    "cleanup.policy", List, Some("delete"),
        ValidValues::OneOf(&["compact", "delete"]), Medium, ClusterWide, Implemented,
        "What happens to old records: 'delete' removes them by age and size, and 'compact' keeps only the \
         newest record for each key. You can specify both. An empty list keeps everything.";
    "compression.gzip.level", Int, Some("-1"), ValidValues::GzipLevel, Medium, ClusterWide, Implemented,
        "Compression level that the broker uses when compression.type is 'gzip'. Level 1 is the fastest, \
         9 gives the smallest output, and -1 selects gzip's own default.";
    "compression.lz4.level", Int, Some("9"), ValidValues::Between(1, 17), Medium, ClusterWide, Accepted,
        "Level at which Kafka compresses with lz4. Highwater's lz4 has only one level.";
    "compression.type", String, Some("producer"),
        ValidValues::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), Medium, ClusterWide, Implemented,
        "Codec in which records are stored. 'producer' keeps the codec that each producer used. With any \
         other value, the broker recompresses batches that arrive in a different codec, which costs \
         processor time.";
    "compression.zstd.level", Int, Some("3"), ValidValues::Between(-131072, 22), Medium, ClusterWide, Implemented,
        "Compression level that the broker uses when compression.type is 'zstd'. Higher levels compress \
         better but are slower. Negative levels are the fastest.";
    "delete.retention.ms", Long, Some("86400000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which a compacted topic retains a tombstone, the record that marks a key as \
         deleted. A consumer that is offline for longer can miss deletions, so choose a value above your \
         consumers' longest downtime.";
    "errors.deadletterqueue.group.enable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether share groups may use this topic as a dead-letter queue. When the broker itself creates a \
         dead-letter topic, it turns this setting on.";
    "file.delete.delay.ms", Long, Some("60000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which the files of deleted segments stay on the disk, so that reads in progress \
         can finish.";
    "flush.messages", Long, Some("9223372036854775807"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Number of appended records after which a partition is flushed to the disk, if the topic is not \
         durable. The value 1 makes the topic durable, whatever highwater.acks.durable says.";
    "flush.ms", Long, Some("9223372036854775807"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds after which new records are flushed to the disk, if the topic is not durable. By \
         default the operating system decides when to flush such a topic.";
    "follower.replication.throttled.replicas", List, Some(""),
        ValidValues::ThrottledReplicas, Medium, ClusterWide, Implemented,
        "Follower replicas that are limited to follower.replication.throttled.rate while they catch up. \
         List them as PARTITION:BROKER pairs, or use '*' for all replicas.";
    "highwater.acks.durable", Boolean, Some("true"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether the broker waits until records are on the disks of the in-sync replicas before it \
         acknowledges a write with acks=all. With false, the newest records are lost if all replicas \
         lose power at the same time.";
    "index.interval.bytes", Int, Some("4096"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Bytes of records after which the broker adds another entry to a log's index. A smaller value \
         lets the broker find an offset faster, but makes the index larger.";
    "leader.replication.throttled.replicas", List, Some(""),
        ValidValues::ThrottledReplicas, Medium, ClusterWide, Implemented,
        "Leader replicas that are limited to leader.replication.throttled.rate when they send to \
         followers that are catching up. List the leaders as PARTITION:BROKER pairs, or use '*' for all \
         replicas.";
    "local.retention.bytes", Long, Some("-2"), ValidValues::AtLeast(-2), Medium, ClusterWide, Implemented,
        "Bytes of a tiered partition that stay on the local disk. With -2, the broker uses the value of \
         retention.bytes. With -1, there is no limit. The broker deletes local data in whole segments, and \
         only after they have been uploaded to the object store. If the disk is nearly full, the broker \
         deletes uploaded segments early.";
    "local.retention.ms", Long, Some("-2"), ValidValues::AtLeast(-2), Medium, ClusterWide, Implemented,
        "Milliseconds for which the records of a tiered topic stay on the local disk. With -2, the broker \
         uses the value of retention.ms. With -1, there is no limit. The broker deletes local data in \
         whole segments, and only after they have been uploaded to the object store. If the disk is nearly \
         full, the broker deletes uploaded segments early.";
    "max.compaction.lag.ms", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Maximum time, in milliseconds, before a record is due for compaction, no matter how little new \
         data the log has. Use this setting if deleted data must be gone by a deadline.";
    "max.decompressed.message.bytes", Int, Some("2147483639"),
        ValidValues::Between(1, 2147483639), Medium, ClusterWide, Implemented,
        "Maximum decompressed size, in bytes, of a single record in a compressed batch. The limit does \
         not apply to records that are already stored.";
    "max.message.bytes", Int, Some("1048588"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Size in bytes of the largest record batch that the topic accepts. For a compressed batch, the \
         limit applies to the compressed size.";
    "message.timestamp.after.max.ms", Long, Some("3600000"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds by which a record's timestamp may be ahead of the broker's clock. The broker refuses \
         records whose timestamps are further ahead. The limit applies only if message.timestamp.type is \
         'CreateTime'.";
    "message.timestamp.before.max.ms", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds by which a record's timestamp may be behind the broker's clock; the broker refuses \
         older records. The limit applies only if message.timestamp.type is 'CreateTime'.";
    "message.timestamp.type", String, Some("CreateTime"),
        ValidValues::OneOf(&["CreateTime", "LogAppendTime"]), Medium, ClusterWide, Implemented,
        "Which clock sets a record's timestamp: the producer's with 'CreateTime', the broker's with \
         'LogAppendTime'.";
    "min.cleanable.dirty.ratio", Double, Some("0.5"), ValidValues::Fraction(1.0), Medium, ClusterWide, Implemented,
        "Threshold for compaction, from 0 to 1. The broker compacts a log once uncompacted data makes up \
         this fraction of the log. Lower values save disk space but cause more reading and writing.";
    "min.compaction.lag.ms", Long, Some("0"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which a new record is protected from compaction, so that consumers can see \
         every value of a key.";
    "min.insync.replicas", Int, Some("1"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Number of replicas that must be in sync for a write with acks=all to succeed. If it is not set, it \
         is 2 for a partition with three or more replicas, and otherwise 1. The value is capped at the \
         partition's number of replicas.";
    "preallocate", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether the broker reserves disk space for a segment in advance. Reserving space makes flushes \
         faster, but partitions with little data use more disk space than they need.";
    "remote.copy.lag.bytes", Long, Some("-1"), ValidValues::AtLeast(-1), Medium, ClusterWide, Implemented,
        "Upload delay, measured in bytes. A segment is uploaded to the object store once this many bytes \
         have been written to the partition's later segments, or once remote.copy.lag.ms has passed, \
         whichever comes first. With -1, the broker uses the value of local.retention.bytes. If either \
         this value or remote.copy.lag.ms is 0, there is no delay. With highwater.tiering.backup=true, the \
         broker ignores this setting.";
    "remote.copy.lag.ms", Long, Some("0"), ValidValues::AtLeast(-1), Medium, ClusterWide, Implemented,
        "Milliseconds that the broker waits before it uploads a finished segment (one that no longer \
         receives writes) to the object store. With -1, the broker uses the value of local.retention.ms. \
         With 0, there is no delay. A segment cannot be restored from the object store until it has been \
         uploaded. With highwater.tiering.backup=true, the broker ignores this setting.";
    "remote.log.copy.disable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether a tiered topic stops uploading records to the object store. Uploaded data stays readable \
         until retention deletes it.";
    "remote.log.delete.on.disable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether remote.storage.enable may be turned off. Turning remote.storage.enable off deletes the \
         records that exist only in the object store.";
    "remote.storage.enable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether the topic's records are uploaded to the object store, so that old records can be deleted \
         from the local disk. A compacted topic is uploaded, too, but keeps all its records on the local \
         disk.";
    "retention.bytes", Long, Some("-1"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Bytes that each partition may hold before its oldest segments are deleted; -1 sets no limit. \
         This setting applies only if cleanup.policy includes 'delete'.";
    "retention.ms", Long, Some("604800000"), ValidValues::AtLeast(-1), Medium, ClusterWide, Implemented,
        "Milliseconds for which records are kept; -1 keeps them forever. This setting applies only if \
         cleanup.policy includes 'delete'. Once it is set here or on the brokers, it counts from a record's \
         timestamp. Until then it counts from the record's arrival, and spares the records that a share \
         group has not finished.";
    "segment.bytes", Int, Some("1073741824"), ValidValues::SegmentBytes, Medium, ClusterWide, Implemented,
        "Size in bytes at which a partition begins a new segment file. Retention deletes only whole \
         segments, so smaller segments free disk space sooner.";
    "segment.index.bytes", Int, Some("10485760"), ValidValues::AtLeast(4), Medium, ClusterWide, Implemented,
        "Maximum size in bytes of a segment's index. When the index reaches this size, the partition \
         begins a new segment, even if the current segment is not full.";
    "segment.jitter.ms", Long, Some("0"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds by which a partition may begin a new segment earlier than segment.ms requires. This \
         variation keeps partitions from all starting new segments at the same moment.";
    "segment.ms", Long, Some("604800000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Maximum age of a partition's current segment, in milliseconds. Once the segment is older, the \
         next record starts a new segment, even if the current one is not full. The age is measured with \
         the records' timestamps. Retention deletes only whole segments, and compaction skips the current \
         segment.";
    "unclean.leader.election.enable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether an out-of-sync replica may become leader when no replica with all records is available. \
         The partition becomes available sooner, but loses any acknowledged records that the new leader \
         does not have.";
}
