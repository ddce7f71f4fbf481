//! Definitions of the topic settings. Names, types, defaults and ranges follow Apache Kafka 4.4.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of all topic settings.
    TOPIC:

    "cleanup.policy", List, Some("delete"),
        ValidValues::OneOf(&["compact", "delete"]), Medium, ClusterWide, Implemented,
        "What happens to old records: 'delete' removes them by age and size, 'compact' keeps the \
         newest of each key. Both can be given; an empty list keeps everything.";
    "compression.gzip.level", Int, Some("-1"), ValidValues::GzipLevel, Medium, ClusterWide, Implemented,
        "Level for batches that compression.type makes the broker compress with gzip: 1 is fast, 9 is \
         small, -1 is gzip's own default.";
    "compression.lz4.level", Int, Some("9"), ValidValues::Between(1, 17), Medium, ClusterWide, Accepted,
        "Level at which Kafka compresses with lz4. This broker's lz4 has only one level.";
    "compression.type", String, Some("producer"),
        ValidValues::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]), Medium, ClusterWide, Implemented,
        "Codec in which records are stored. 'producer' keeps what each producer sent; any other value \
         makes the broker recompress batches that arrive in a different codec, which costs processor \
         time.";
    "compression.zstd.level", Int, Some("3"), ValidValues::Between(-131072, 22), Medium, ClusterWide, Implemented,
        "Level for batches that compression.type makes the broker compress with zstd. Higher is \
         smaller and slower; negative levels are the fastest.";
    "delete.retention.ms", Long, Some("86400000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which a compacted topic retains a tombstone, the record that marks a key as \
         deleted. Raise it if consumers may be offline for longer.";
    "errors.deadletterqueue.group.enable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether share groups may use this topic as a dead-letter queue. It is on for the dead-letter \
         topics that the broker creates.";
    "file.delete.delay.ms", Long, Some("60000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which the files of deleted segments stay on the disk, so that running reads \
         can finish.";
    "flush.messages", Long, Some("9223372036854775807"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Number of appended records after which a partition is flushed to the disk. By default the \
         operating system decides when to flush.";
    "flush.ms", Long, Some("9223372036854775807"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds after which new records are flushed to the disk. By default the operating system \
         decides when to flush.";
    "follower.replication.throttled.replicas", List, Some(""),
        ValidValues::ThrottledReplicas, Medium, ClusterWide, Implemented,
        "Replicas that copy no faster than follower.replication.throttled.rate while they catch up: \
         PARTITION:BROKER pairs that name the follower, or '*' for all.";
    "highwater.acks.durable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether a producer with acks=all is acknowledged only once the records are on the disks of the \
         in-sync replicas. Turn it on if records must survive a power cut of every replica at once.";
    "index.interval.bytes", Int, Some("4096"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Bytes of a log between two entries of its index. A smaller value makes the first read at an \
         offset faster and the index larger.";
    "leader.replication.throttled.replicas", List, Some(""),
        ValidValues::ThrottledReplicas, Medium, ClusterWide, Implemented,
        "Replicas that send at most leader.replication.throttled.rate to followers that are catching \
         up: PARTITION:BROKER pairs that name the leader, or '*' for all.";
    "local.retention.bytes", Long, Some("-2"), ValidValues::AtLeast(-2), Medium, ClusterWide, Implemented,
        "Bytes of a tiered partition that stay on the disk; -2 uses retention.bytes, and -1 sets no \
         limit. Only whole segments are deleted, and only after their upload.";
    "local.retention.ms", Long, Some("-2"), ValidValues::AtLeast(-2), Medium, ClusterWide, Implemented,
        "Milliseconds for which the records of a tiered topic stay on the disk; -2 uses retention.ms, \
         and -1 sets no limit. Only whole segments are deleted, and only after their upload.";
    "max.compaction.lag.ms", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds after which a record is compacted even if little else has changed. Set it where \
         deleted data must be gone by a deadline.";
    "max.decompressed.message.bytes", Int, Some("2147483639"),
        ValidValues::Between(1, 2147483639), Medium, ClusterWide, Implemented,
        "Bytes of the largest record that the topic accepts in a compressed batch, after decompression. \
         Stored records are not affected.";
    "max.message.bytes", Int, Some("1048588"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Bytes of the largest record batch that the topic accepts, compressed as it is sent.";
    "message.timestamp.after.max.ms", Long, Some("3600000"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds by which a record's timestamp may be ahead of the broker's clock; the broker \
         refuses records beyond that.";
    "message.timestamp.before.max.ms", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds by which a record's timestamp may be behind the broker's clock; the broker \
         refuses older records.";
    "message.timestamp.type", String, Some("CreateTime"),
        ValidValues::OneOf(&["CreateTime", "LogAppendTime"]), Medium, ClusterWide, Implemented,
        "Which clock sets a record's timestamp: the producer's with 'CreateTime', the broker's with \
         'LogAppendTime'.";
    "min.cleanable.dirty.ratio", Double, Some("0.5"), ValidValues::Fraction(1.0), Medium, ClusterWide, Implemented,
        "Fraction of a log, from 0 to 1, that must be new since the last compaction before the next one \
         starts. Lower values save disk space and cost more reading and writing.";
    "min.compaction.lag.ms", Long, Some("0"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which compaction leaves a new record alone, so that consumers can see every \
         value of a key.";
    "min.insync.replicas", Int, Some("1"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Replicas that must be in sync for a write with acks=all to succeed. With three replicas, 2 \
         lets one fail without losing records or refusing writes.";
    "preallocate", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether a segment reserves disk space before records fill it. Flushes get faster, and \
         partitions with little data take more disk than they need.";
    "remote.copy.lag.bytes", Long, Some("-1"), ValidValues::AtLeast(-1), Medium, ClusterWide, Implemented,
        "Bytes of newer records after which a finished segment is uploaded, even before \
         remote.copy.lag.ms has passed; -1 uses local.retention.bytes, and 0 uploads at once.";
    "remote.copy.lag.ms", Long, Some("0"), ValidValues::AtLeast(-1), Medium, ClusterWide, Implemented,
        "Milliseconds for which a finished segment waits for its upload; -1 uses local.retention.ms, \
         and 0 uploads at once. A restore loses the segments that were not uploaded yet.";
    "remote.log.copy.disable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether a tiered topic stops uploading. Uploaded data stays readable until retention deletes \
         it.";
    "remote.log.delete.on.disable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether remote.storage.enable may be turned off, which deletes the records that only the object \
         store has.";
    "remote.storage.enable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether the topic's records are uploaded to the object store, so that old ones can be deleted \
         from the disk. A compacted topic is uploaded, too, but also remains complete on the disk.";
    "retention.bytes", Long, Some("-1"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Bytes that each partition may hold before its oldest segments are deleted; -1 sets no limit. \
         It applies only if cleanup.policy has 'delete'.";
    "retention.ms", Long, Some("604800000"), ValidValues::AtLeast(-1), Medium, ClusterWide, Implemented,
        "Milliseconds for which records are kept; -1 keeps them forever. It applies only if \
         cleanup.policy has 'delete'.";
    "segment.bytes", Int, Some("1073741824"), ValidValues::SegmentBytes, Medium, ClusterWide, Implemented,
        "Bytes at which a partition begins a new segment file. Records are deleted by whole segments, \
         so smaller ones free disk space sooner.";
    "segment.index.bytes", Int, Some("10485760"), ValidValues::AtLeast(4), Medium, ClusterWide, Implemented,
        "Index size in bytes at which a new segment begins, even if the current segment is not full.";
    "segment.jitter.ms", Long, Some("0"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds by which a partition may begin a new segment early, so that not all of them do \
         it at once.";
    "segment.ms", Long, Some("604800000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Age of a segment, in milliseconds, after which the next record starts a new segment, even if \
         the current one is not full. Records are deleted and compacted in finished segments only.";
    "unclean.leader.election.enable", Boolean, Some("false"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether an out-of-sync replica may become leader when no replica with all records is \
         available. The partition is back sooner, and records that were acknowledged are lost.";
}
