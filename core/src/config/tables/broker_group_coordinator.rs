//! Definitions of the broker settings for the group and share coordinators, based on Apache Kafka 4.4.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of the broker settings for the group and share coordinators.
    GROUP_COORDINATOR:

    "errors.deadletterqueue.auto.create.topics.enable", Boolean, Some("true"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the broker automatically creates a share group's dead-letter topic if the group needs the \
         topic and it does not exist.";
    "errors.deadletterqueue.topic.name.prefix", String, Some("dlq."), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Required prefix of the names of dead-letter topics. An empty value allows any name.";
    "group.consumer.assignment.interval.ms", Int, Some("1000"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Minimum time, in milliseconds, between successive assignments of partitions in a KIP-848 \
         consumer group. A group can override this setting with consumer.assignment.interval.ms.";
    "group.consumer.assignor.offload.enable", Boolean, Some("true"), ValidValues::Any, Medium, ClusterWide, Accepted,
        "Whether Kafka computes the assignments of KIP-848 consumer groups on a background thread.";
    "group.consumer.assignors", List, Some("uniform,range"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Assignors that distribute partitions over the members of a KIP-848 consumer group. If the \
         members do not request an assignor, the group uses the first in this list.";
    "group.consumer.heartbeat.interval.ms", Int, Some("5000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Heartbeat interval, in milliseconds, for the members of a KIP-848 consumer group. A group can \
         override this setting with consumer.heartbeat.interval.ms.";
    "group.consumer.max.assignment.interval.ms", Int, Some("15000"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting consumer.assignment.interval.ms.";
    "group.consumer.max.heartbeat.interval.ms", Int, Some("15000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting consumer.heartbeat.interval.ms.";
    "group.consumer.max.session.timeout.ms", Int, Some("60000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting consumer.session.timeout.ms.";
    "group.consumer.max.size", Int, Some("2147483647"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Maximum number of members that a KIP-848 consumer group may have.";
    "group.consumer.migration.policy", String, Some("bidirectional"),
        ValidValues::OneOfIgnoringCase(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"]), Medium, ReadOnly, Implemented,
        "Whether a consumer group with members can switch from the classic protocol to the KIP-848 \
         protocol (upgrade), back (downgrade), or both ways (bidirectional).";
    "group.consumer.min.assignment.interval.ms", Int, Some("0"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting consumer.assignment.interval.ms.";
    "group.consumer.min.heartbeat.interval.ms", Int, Some("5000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting consumer.heartbeat.interval.ms.";
    "group.consumer.min.session.timeout.ms", Int, Some("45000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting consumer.session.timeout.ms.";
    "group.consumer.regex.refresh.interval.ms", Int, Some("600000"),
        ValidValues::AtLeast(10000), Medium, ReadOnly, Accepted,
        "Milliseconds between checks for new topics that match the subscription patterns of a KIP-848 \
         consumer group.";
    "group.consumer.session.timeout.ms", Int, Some("45000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Milliseconds without a heartbeat after which a KIP-848 consumer group removes a member. A group \
         can override this setting with consumer.session.timeout.ms.";
    "group.coordinator.append.linger.ms", Int, Some("-1"), ValidValues::AtLeast(-1), Medium, ReadOnly, Accepted,
        "Milliseconds for which Kafka's group coordinator gathers records before it writes them. With -1, \
         the coordinator chooses the delay.";
    "group.coordinator.background.threads", Int, Some("2"), ValidValues::AtLeast(1), High, ReadOnly, Accepted,
        "Number of threads for the longer computations of Kafka's group coordinator.";
    "group.coordinator.cached.buffer.max.bytes", Int, Some("1048588"),
        ValidValues::AtLeast(524288), Medium, ClusterWide, Accepted,
        "Size in bytes of the largest write buffer that Kafka's group coordinator keeps for the next \
         write.";
    "group.coordinator.rebalance.protocols", List, Some("classic,consumer,streams"),
        ValidValues::OneOf(&["consumer", "classic", "share", "streams"]), Medium, ReadOnly, Accepted,
        "Group protocols that Kafka's coordinator offers to clients. In Highwater, the cluster's feature \
         flags group.version, share.version and streams.version determine which protocols are offered.";
    "group.coordinator.threads", Int, Some("4"), ValidValues::AtLeast(1), High, ReadOnly, Accepted,
        "Number of threads with which Kafka's group coordinator handles requests.";
    "group.initial.rebalance.delay.ms", Int, Some("3000"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Milliseconds for which a new classic consumer group waits for more members before it assigns \
         partitions. In production, the wait avoids extra rebalances. A value of 0 makes tests faster.";
    "group.max.session.timeout.ms", Int, Some("1800000"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Longest session.timeout.ms that a consumer may ask for, in milliseconds.";
    "group.max.size", Int, Some("2147483647"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Maximum number of members that a classic consumer group may have. Once the group is full, it \
         refuses new members. For KIP-848 consumer groups, see group.consumer.max.size.";
    "group.min.session.timeout.ms", Int, Some("6000"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Shortest session.timeout.ms that a consumer may ask for, in milliseconds. A shorter timeout \
         detects failed consumers sooner, but requires more heartbeats.";
    "group.share.assignment.interval.ms", Int, Some("1000"), ValidValues::AtLeast(0), Medium, ClusterWide, Accepted,
        "Minimum time, in milliseconds, between successive assignments of partitions in a share group. A \
         group can override this setting with share.assignment.interval.ms.";
    "group.share.assignor.offload.enable", Boolean, Some("true"), ValidValues::Any, Medium, ClusterWide, Accepted,
        "Whether Kafka computes the assignments of share groups on a background thread.";
    "group.share.assignors", List, Some("simple"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Assignors that distribute partitions over the members of a share group.";
    "group.share.delivery.count.limit", Int, Some("5"), ValidValues::Between(2, 10), Medium, ReadOnly, Implemented,
        "Maximum number of delivery attempts for a record in a share group. A group can override this \
         setting with share.delivery.count.limit.";
    "group.share.heartbeat.interval.ms", Int, Some("5000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Heartbeat interval, in milliseconds, for the members of a share group. A group can override this \
         setting with share.heartbeat.interval.ms.";
    "group.share.initialize.retry.interval.ms", Int, Some("30000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Milliseconds after which Kafka tries again to set up the state of a share group.";
    "group.share.max.assignment.interval.ms", Int, Some("15000"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Accepted,
        "Highest value allowed for the group setting share.assignment.interval.ms.";
    "group.share.max.delivery.count.limit", Int, Some("10"),
        ValidValues::Between(5, 25), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting share.delivery.count.limit.";
    "group.share.max.heartbeat.interval.ms", Int, Some("15000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting share.heartbeat.interval.ms.";
    "group.share.max.partition.max.record.locks", Int, Some("4000"),
        ValidValues::Between(2000, 10000), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting share.partition.max.record.locks.";
    "group.share.max.record.lock.duration.ms", Int, Some("60000"),
        ValidValues::Between(30000, 3600000), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting share.record.lock.duration.ms.";
    "group.share.max.session.timeout.ms", Int, Some("60000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting share.session.timeout.ms.";
    "group.share.max.share.sessions", Int, Some("2000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Maximum number of share group members that a broker serves at the same time. At the limit, the \
         broker refuses new members.";
    "group.share.max.size", Int, Some("200"), ValidValues::Between(1, 1000), Medium, ReadOnly, Implemented,
        "Maximum number of members that a share group may have. Once the group is full, it refuses new \
         members.";
    "group.share.min.assignment.interval.ms", Int, Some("0"), ValidValues::AtLeast(0), Medium, ReadOnly, Accepted,
        "Lowest value allowed for the group setting share.assignment.interval.ms.";
    "group.share.min.delivery.count.limit", Int, Some("2"), ValidValues::Between(2, 5), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting share.delivery.count.limit.";
    "group.share.min.heartbeat.interval.ms", Int, Some("5000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting share.heartbeat.interval.ms.";
    "group.share.min.partition.max.record.locks", Int, Some("100"),
        ValidValues::Between(100, 2000), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting share.partition.max.record.locks.";
    "group.share.min.record.lock.duration.ms", Int, Some("15000"),
        ValidValues::Between(1000, 30000), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting share.record.lock.duration.ms.";
    "group.share.min.session.timeout.ms", Int, Some("45000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting share.session.timeout.ms.";
    "group.share.partition.max.record.locks", Int, Some("2000"),
        ValidValues::Between(100, 10000), Medium, ReadOnly, Implemented,
        "Maximum number of records per partition that the members of a share group can be processing at \
         the same time. A group can override this setting with share.partition.max.record.locks.";
    "group.share.persister.class.name", String, Some(""), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that stores the state of share groups.";
    "group.share.record.lock.duration.ms", Int, Some("30000"),
        ValidValues::Between(1000, 3600000), Medium, ReadOnly, Implemented,
        "Milliseconds for which a member of a share group holds the lock on a record. After that, the \
         record can be redelivered. A group can override this setting with share.record.lock.duration.ms.";
    "group.share.session.timeout.ms", Int, Some("45000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Milliseconds without a heartbeat after which a share group removes a member. A group can \
         override this setting with share.session.timeout.ms.";
    "group.streams.acceptable.recovery.lag", Long, Some("10000"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Number of records by which a copy of a Kafka Streams task's state may lag behind the changelog \
         and still count as caught up. A task can move to another member of the streams group once that \
         member's copy has caught up.";
    "group.streams.assignment.interval.ms", Int, Some("1000"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Minimum time, in milliseconds, between successive assignments of tasks in a streams group. A \
         group can override this setting with streams.assignment.interval.ms.";
    "group.streams.assignor.offload.enable", Boolean, Some("true"), ValidValues::Any, Medium, ClusterWide, Accepted,
        "Whether Kafka computes the assignments of streams groups on a background thread.";
    "group.streams.assignors", List, Some("sticky"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Assignors that Kafka offers to streams groups.";
    "group.streams.heartbeat.interval.ms", Int, Some("5000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Heartbeat interval, in milliseconds, for the members of a streams group. A group can override \
         this setting with streams.heartbeat.interval.ms.";
    "group.streams.initial.rebalance.delay.ms", Int, Some("3000"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Milliseconds for which a new streams group waits for more members before it assigns tasks. A \
         group can override this setting with streams.initial.rebalance.delay.ms.";
    "group.streams.max.assignment.interval.ms", Int, Some("15000"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting streams.assignment.interval.ms.";
    "group.streams.max.heartbeat.interval.ms", Int, Some("15000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting streams.heartbeat.interval.ms.";
    "group.streams.max.session.timeout.ms", Int, Some("60000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting streams.session.timeout.ms.";
    "group.streams.max.size", Int, Some("2147483647"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Maximum number of members that a streams group may have.";
    "group.streams.max.standby.replicas", Int, Some("2"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting streams.num.standby.replicas.";
    "group.streams.max.warmup.replicas", Int, Some("20"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Highest value allowed for the group setting streams.num.warmup.replicas.";
    "group.streams.min.assignment.interval.ms", Int, Some("0"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting streams.assignment.interval.ms.";
    "group.streams.min.heartbeat.interval.ms", Int, Some("5000"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting streams.heartbeat.interval.ms.";
    "group.streams.min.session.timeout.ms", Int, Some("45000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting streams.session.timeout.ms.";
    "group.streams.min.task.offset.interval.ms", Int, Some("15000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Lowest value allowed for the group setting streams.task.offset.interval.ms.";
    "group.streams.num.standby.replicas", Int, Some("0"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Number of standby replicas for each task of a streams group. A standby replica is a spare copy \
         of the task's state, kept by another member. A group can override this setting with \
         streams.num.standby.replicas.";
    "group.streams.num.warmup.replicas", Int, Some("2"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Maximum number of warm-up replicas in a streams group. A warm-up replica is a copy of a task's \
         state that a member builds before it takes over the task. With 0, tasks move immediately.";
    "group.streams.rack.aware.assignment.tags", List, Some(""), ValidValues::Any, Low, ReadOnly, Accepted,
        "Client tags that Kafka uses to spread standby tasks over racks. Highwater uses client.rack for \
         this purpose.";
    "group.streams.session.timeout.ms", Int, Some("45000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Milliseconds without a heartbeat after which a streams group removes a member. A group can \
         override this setting with streams.session.timeout.ms.";
    "group.streams.task.offset.interval.ms", Int, Some("60000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Interval, in milliseconds, at which each member of a streams group reports the offsets of its \
         tasks.";
    "group.streams.topology.description.plugin.class", Class, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Java class that stores the topology descriptions of streams groups in Kafka.";
    "offset.metadata.max.bytes", Int, Some("4096"), ValidValues::Any, High, ReadOnly, Implemented,
        "Maximum length of the metadata that a client may store with a committed offset, in characters.";
    "offsets.commit.timeout.ms", Int, Some("5000"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Milliseconds that the broker waits for an offset commit to be replicated in the topic \
         __consumer_offsets. If replication takes longer, the client receives an error.";
    "offsets.load.buffer.size", Int, Some("5242880"), ValidValues::AtLeast(1), High, ReadOnly, Accepted,
        "Bytes that Kafka reads at a time when it loads committed offsets.";
    "offsets.retention.check.interval.ms", Long, Some("600000"),
        ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Milliseconds between checks for committed offsets that have expired.";
    "offsets.retention.minutes", Int, Some("10080"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Minutes for which a group's committed offsets are retained after its last member has left. Unless \
         this is set, offsets also outlive the records that their group has yet to read. A group whose offsets have expired starts \
         reading as if it were new. A group that still has members can also lose offsets after this time, \
         but only for topics that it no longer subscribes to.";
    "offsets.topic.compression.codec", Int, Some("0"), ValidValues::Any, High, ReadOnly, Accepted,
        "Numeric id of the codec that Kafka uses to compress committed offsets.";
    "offsets.topic.num.partitions", Int, Some("50"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Number of partitions of the topic __consumer_offsets. The broker creates that topic when the \
         first consumer group appears, so set this value beforehand.";
    "offsets.topic.replication.factor", Short, Some("3"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Number of replicas of the topic __consumer_offsets, which the broker creates when the first \
         consumer group appears. If the cluster has fewer brokers than this value, the topic gets one \
         replica per broker. The setting also applies to __schemas, the schema registry's topic.";
    "offsets.topic.segment.bytes", Int, Some("104857600"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Size in bytes of each segment of the topic __consumer_offsets. Smaller segments are compacted \
         sooner, so a broker that takes over as group coordinator loads the offsets faster. The setting \
         also applies to __schemas, the schema registry's topic.";
    "share.coordinator.append.linger.ms", Int, Some("-1"), ValidValues::AtLeast(-1), Medium, ReadOnly, Accepted,
        "Milliseconds for which Kafka's share coordinator gathers records before it writes them. With -1, \
         the coordinator chooses the delay.";
    "share.coordinator.cached.buffer.max.bytes", Int, Some("1048588"),
        ValidValues::AtLeast(524288), Medium, ClusterWide, Accepted,
        "Size in bytes of the largest write buffer that Kafka's share coordinator keeps for the next \
         write.";
    "share.coordinator.cold.partition.snapshot.interval.ms", Int, Some("300000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Milliseconds after which Kafka writes a new full snapshot of an idle share group's state.";
    "share.coordinator.load.buffer.size", Int, Some("5242880"), ValidValues::AtLeast(1), High, ReadOnly, Accepted,
        "Bytes that Kafka reads at a time when it loads the state of share groups.";
    "share.coordinator.snapshot.update.records.per.snapshot", Int, Some("500"),
        ValidValues::Between(0, 500), Medium, ReadOnly, Accepted,
        "Number of changes to a share group's state after which Kafka writes a full snapshot of that \
         state.";
    "share.coordinator.state.topic.compression.codec", Int, Some("0"), ValidValues::Any, High, ReadOnly, Accepted,
        "Numeric id of the codec that Kafka uses to compress the state of share groups.";
    "share.coordinator.state.topic.min.isr", Short, Some("2"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Number of replicas of the topic __share_group_state that must be in sync for share groups to \
         make progress. The value is capped at the topic's number of replicas.";
    "share.coordinator.state.topic.num.partitions", Int, Some("50"),
        ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Number of partitions of the topic __share_group_state, which stores the progress of share \
         groups. The broker creates that topic when the first share group appears, so set this value \
         beforehand.";
    "share.coordinator.state.topic.prune.interval.ms", Int, Some("300000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Milliseconds between Kafka's cleanups of outdated share group state.";
    "share.coordinator.state.topic.replication.factor", Short, Some("3"),
        ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Number of replicas of the topic __share_group_state, which the broker creates when the first \
         share group appears. If the cluster has fewer brokers than this value, the topic gets one replica \
         per broker.";
    "share.coordinator.state.topic.segment.bytes", Int, Some("104857600"),
        ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Size in bytes of each segment of the topic __share_group_state. Smaller segments are compacted \
         sooner, so a broker that takes over a share group loads the group's state faster.";
    "share.coordinator.threads", Int, Some("1"), ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Number of threads with which Kafka's share coordinator handles requests.";
    "share.coordinator.write.timeout.ms", Int, Some("5000"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Milliseconds that a member of a share group waits for its progress to be replicated in the topic \
         __share_group_state. If replication takes longer, the member receives an error.";
    "share.fetch.purgatory.purge.interval.requests", Int, Some("1000"),
        ValidValues::Any, Medium, ReadOnly, Accepted,
        "Number of fetches by share groups after which Kafka cleans up its list of delayed requests.";
}
