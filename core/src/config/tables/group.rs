//! Definitions of the group settings (KIP-848, KIP-932, KIP-1071): Apache Kafka 4.4's settings, and a few
//! of Highwater's own.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of all group settings.
    GROUP:

    "consumer.assignment.interval.ms", Int, Some("1000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Minimum time, in milliseconds, between successive assignments of partitions in a KIP-848 \
         consumer group.";
    "consumer.assignor.offload.enable", Boolean, Some("true"), ValidValues::Any, Medium, ClusterWide, Accepted,
        "Whether Kafka computes the assignments of this KIP-848 consumer group on a background thread.";
    "consumer.heartbeat.interval.ms", Int, Some("5000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Heartbeat interval, in milliseconds, for the members of a KIP-848 consumer group.";
    "consumer.session.timeout.ms", Int, Some("45000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds without a heartbeat after which a KIP-848 consumer group removes a member.";
    "errors.deadletterqueue.copy.record.enable", Boolean, Some("true"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether a dead-letter record of a share group holds a copy of the original record's key, value \
         and headers. If false, the dead-letter record contains only a reference to the original.";
    "errors.deadletterqueue.topic.name", String, None, ValidValues::Any, Medium, ClusterWide, Implemented,
        "Dead-letter topic, which receives the records that a share group has given up delivering. If \
         unset, each source topic gets one, named dlq.GROUP--from.TOPIC. If empty, the group drops those records.";
    "highwater.deadletterqueue.rate.max", Int, Some("0"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Maximum number of dead-letter records per minute from one partition. When a partition reaches \
         this rate, the share group stops receiving records from that partition for a minute. Without a \
         limit, every record of a topic could end up in the dead-letter queue, for example while your \
         consumers' database is down. A value of 0 sets no limit.";
    "highwater.retry.delay.factor", Double, Some("2.0"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Factor by which a share group's retry delay (highwater.retry.delay.ms) grows with each attempt to \
         deliver a record. The factor must be at least 1.";
    "highwater.retry.delay.max.ms", Long, Some("3600000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Maximum delay between two attempts to deliver the same record to a share group, in milliseconds.";
    "highwater.retry.delay.ms", Long, None, ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds that a share group waits before it redelivers a record whose first delivery failed. \
         Other records are delivered during the delay. If unset, the delay is one second for \
         `highwater work`, and 0 for Kafka's clients.";
    "share.assignment.interval.ms", Int, Some("1000"), ValidValues::AtLeast(0), Medium, ClusterWide, Accepted,
        "Minimum time, in milliseconds, between successive assignments of partitions in a share group.";
    "share.assignor.offload.enable", Boolean, Some("true"), ValidValues::Any, Medium, ClusterWide, Accepted,
        "Whether Kafka computes the assignments of this share group on a background thread.";
    "share.auto.offset.reset", String, Some("latest"), ValidValues::OffsetReset, Medium, ClusterWide, Implemented,
        "Where a new share group begins to read: 'earliest', 'latest', or 'by_duration:' followed by a \
         duration. For example, by_duration:PT1H starts with the records from one hour ago. If unset, \
         `highwater work` uses 'earliest'.";
    "share.delivery.count.limit", Int, Some("5"), ValidValues::AtLeast(2), Medium, ClusterWide, Implemented,
        "Maximum number of delivery attempts for a record in a share group.";
    "share.heartbeat.interval.ms", Int, Some("5000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Heartbeat interval, in milliseconds, for the members of a share group.";
    "share.isolation.level", String, Some("read_committed"),
        ValidValues::OneOf(&["read_committed", "read_uncommitted"]), Medium, ClusterWide, Implemented,
        "Whether a share group sees the records of open and aborted transactions. With 'read_committed', \
         it does not.";
    "share.partition.max.record.locks", Int, Some("2000"), ValidValues::AtLeast(100), Medium, ClusterWide, Implemented,
        "Maximum number of records per partition that the members of a share group can be processing at \
         the same time.";
    "share.record.lock.duration.ms", Int, Some("30000"), ValidValues::AtLeast(1000), Medium, ClusterWide, Implemented,
        "Milliseconds for which a member of a share group holds the lock on a record. After that, the \
         record can be redelivered.";
    "share.renew.acknowledge.enable", Boolean, Some("true"), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Whether a member of a share group can renew its lock on a record to get more time for processing.";
    "share.session.timeout.ms", Int, Some("45000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds without a heartbeat after which a share group removes a member.";
    "streams.acceptable.recovery.lag", Long, Some("10000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Number of records by which a copy of a Kafka Streams task's state may lag behind the changelog \
         and still count as caught up. A task can move to another member of the streams group once that \
         member's copy has caught up.";
    "streams.assignment.interval.ms", Int, Some("1000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Minimum time, in milliseconds, between successive assignments of tasks in a streams group.";
    "streams.assignor.name", String, None, ValidValues::Any, Medium, ClusterWide, Accepted,
        "Assignor that Kafka uses for this streams group.";
    "streams.assignor.offload.enable", Boolean, Some("true"), ValidValues::Any, Medium, ClusterWide, Accepted,
        "Whether Kafka computes the assignments of this streams group on a background thread.";
    "streams.heartbeat.interval.ms", Int, Some("5000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Heartbeat interval, in milliseconds, for the members of a streams group.";
    "streams.initial.rebalance.delay.ms", Int, Some("3000"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Milliseconds for which a new streams group waits for more members before it assigns tasks.";
    "streams.num.standby.replicas", Int, Some("0"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Number of standby replicas for each task of a streams group. A standby replica is a spare copy \
         of the task's state, kept by another member.";
    "streams.num.warmup.replicas", Int, Some("2"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Maximum number of warm-up replicas in a streams group. A warm-up replica is a copy of a task's \
         state that a member builds before it takes over the task. With 0, tasks move immediately.";
    "streams.rack.aware.assignment.tags", List, Some(""), ValidValues::Any, Low, ClusterWide, Accepted,
        "Client tags that Kafka uses to spread standby tasks over racks. Highwater uses client.rack for \
         this purpose.";
    "streams.session.timeout.ms", Int, Some("45000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds without a heartbeat after which a streams group removes a member.";
    "streams.task.offset.interval.ms", Int, Some("60000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Interval, in milliseconds, at which each member of a streams group reports the offsets of its \
         tasks.";
}
