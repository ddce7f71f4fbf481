//! Definitions of the broker settings for replication, the controller and the metadata quorum, based on Apache
//! Kafka 4.4.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of the broker settings for replication, the controller and the metadata quorum.
    CLUSTER:

    "alter.log.dirs.replication.quota.window.num", Int, Some("11"),
        ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Number of time windows over which Kafka measures how fast replicas move between data \
         directories.";
    "alter.log.dirs.replication.quota.window.size.seconds", Int, Some("1"),
        ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Length in seconds of each time window over which Kafka measures how fast replicas move between \
         data directories. The number of windows is set by alter.log.dirs.replication.quota.window.num.";
    "auto.leader.rebalance.enable", Boolean, Some("true"), ValidValues::Any, High, ReadOnly, Implemented,
        "Whether leadership returns to each partition's preferred (first) replica once that replica is \
         back in sync. This spreads the load evenly after restarts.";
    "broker.heartbeat.interval.ms", Int, Some("300"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Milliseconds between heartbeats that a broker sends to the controller.";
    "broker.id", Int, Some("-1"), ValidValues::Any, High, ReadOnly, Implemented,
        "Older name of node.id. If both are set, they must agree.";
    "broker.rack", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "Rack or zone of this broker. The replicas of a new topic are spread over different racks. To let \
         consumers read from a replica in their own rack, also set replica.selector.class.";
    "broker.session.timeout.ms", Int, Some("1800"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Milliseconds that the controller waits for a broker's heartbeat. If none arrives, the controller \
         fences the broker (treats it as down) and elects new leaders for the partitions that the broker \
         led. If the broker refuses connections, for example because its process has died, the controller \
         waits only a third of this time. A lower value speeds up failover, but makes it more likely that \
         a busy broker is fenced by mistake.";
    "controlled.shutdown.enable", Boolean, Some("true"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether a broker transfers the leadership of its partitions to other brokers before it shuts \
         down. If false, clients must wait until the controller notices that the broker has stopped.";
    "controller.listener.names", List, Some("CONTROLLER"), ValidValues::Any, High, ReadOnly, Implemented,
        "Names of the listeners that belong to controllers. These listeners do not serve clients. If \
         highwater.peer.listener is not set, other nodes connect to the first listener in this list.";
    "controller.performance.always.log.threshold.ms", Long, Some("2000"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Accepted,
        "Duration in milliseconds above which Kafka's controller logs an operation as slow.";
    "controller.performance.sample.period.ms", Long, Some("60000"),
        ValidValues::AtLeast(100), Medium, ReadOnly, Accepted,
        "Milliseconds between log lines about the speed of Kafka's controller.";
    "controller.quorum.append.linger.ms", Int, Some("25"), ValidValues::AtLeast(0), Medium, ReadOnly, Accepted,
        "Milliseconds for which Kafka's controller gathers metadata records before it writes them.";
    "controller.quorum.auto.join.enable", Boolean, Some("false"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Whether a new Kafka controller automatically becomes a voter in the metadata quorum. Highwater \
         uses highwater.healing for this purpose.";
    "controller.quorum.bootstrap.servers", List, Some(""), ValidValues::Any, High, ReadOnly, Implemented,
        "HOST:PORT of running controllers, separated by commas. A new node contacts them to discover its \
         cluster. If the list contains only the node's own address, the node starts a new cluster.";
    "controller.quorum.election.backoff.max.ms", Int, Some("1000"),
        ValidValues::AtLeast(0), High, ReadOnly, Accepted,
        "Kafka's maximum backoff between two controller elections, in milliseconds.";
    "controller.quorum.election.timeout.ms", Int, Some("1000"), ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Base delay, in milliseconds, before a voting controller starts an election when it knows of no \
         active controller. The actual delay varies at random. The timeout for collecting votes is 25% to \
         50% of this value.";
    "controller.quorum.fetch.max.bytes", Int, Some("1048576"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Maximum bytes of metadata records that the active controller sends in one response. If a single \
         batch is larger, the controller sends it anyway. Values above the default are capped at the \
         default.";
    "controller.quorum.fetch.snapshot.max.bytes", Int, Some("1048576"),
        ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Maximum bytes of a metadata snapshot that the active controller sends in one response. Values \
         above the default are capped at the default.";
    "controller.quorum.fetch.timeout.ms", Int, Some("1500"), ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Milliseconds that the active controller may be silent before the other controllers elect a \
         replacement. The active controller steps down if it loses contact with the majority of the voting \
         controllers for 1.5 times this value.";
    "controller.quorum.request.timeout.ms", Int, Some("2000"), ValidValues::AtLeast(0), Medium, ReadOnly, Accepted,
        "Milliseconds for which Kafka's controllers wait for a response from each other.";
    "controller.quorum.retry.backoff.ms", Int, Some("20"), ValidValues::AtLeast(0), Low, ReadOnly, Accepted,
        "Milliseconds after which Kafka's controllers repeat a failed request to each other.";
    "controller.quorum.voters", List, Some(""), ValidValues::Any, High, ReadOnly, Implemented,
        "Initial voters of a new cluster's metadata quorum, as ID@HOST:PORT, separated by commas. The flag \
         --initial-controllers overrides this setting. Once the cluster exists, it maintains its own list \
         of voters.";
    "controller.quota.window.num", Int, Some("11"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Number of time windows over which the controller measures how many partitions a client creates \
         and deletes.";
    "controller.quota.window.size.seconds", Int, Some("1"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Length in seconds of each time window over which the controller measures how many partitions a \
         client creates and deletes. See also controller.quota.window.num.";
    "controller.socket.timeout.ms", Int, Some("30000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Milliseconds for which a Kafka broker waits for a response from the controller.";
    "default.replication.factor", Int, Some("1"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Default replication factor of new topics. If you do not set it, a new topic gets three replicas, \
         or one per broker if there are fewer than three brokers. While the setting is unset, \
         DescribeConfigs reports the number of replicas that a new topic would get.";
    "early.start.listeners", List, None, ValidValues::Any, High, ReadOnly, Accepted,
        "Listeners that Kafka opens before its authorizer is ready.";
    "follower.replication.throttled.rate", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Maximum bytes per second that this broker fetches for its follower replicas while they catch up. \
         The limit applies to the replicas listed in the topic setting \
         follower.replication.throttled.replicas.";
    "highwater.broker.drained", Boolean, Some("false"), ValidValues::Any, Medium, PerBroker, Implemented,
        "Whether the broker is drained, which means that other brokers lead its partitions where \
         possible. A drained broker receives replicas of new partitions only if there are too few other \
         brokers or racks. `highwater cluster drain` and `undrain` change this setting.";
    "highwater.broker.replacing", Boolean, Some("false"), ValidValues::Any, Low, PerBroker, Implemented,
        "Whether the node is rejoining the metadata quorum as a voter after a disk replacement. The \
         controller turns this setting on, and clears it once the node is a voter again. `highwater \
         cluster remove-voter` also clears the setting.";
    "highwater.election.wait.ms", Int, Some("10000"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Milliseconds that the election of a partition's leader waits for offline replicas to return. The \
         wait applies when the replica that is online may be missing records, for example after a crash. \
         If the offline replicas return in time, the replica with the longest log is elected.";
    "highwater.healing", String, None, ValidValues::OneOf(&["on", "advise", "off"]), High, ClusterWide, Implemented,
        "Whether the controller automatically replaces the replicas and quorum voters that were lost with \
         a failed node. With 'advise', the controller only reports what it would do. The default is 'on' \
         for a new cluster, and 'advise' for a cluster that was restored, or upgraded from a release \
         without this setting.";
    "highwater.healing.bytes.per.second", Long, Some("50000000"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Bytes per second at which each broker copies existing records when it recreates lost replicas. \
         Records that producers write during the copy do not count toward this limit.";
    "highwater.healing.delay.ms", Long, Some("900000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds for which a node may be down before the controller recreates the node's replicas on \
         other brokers. If the node was a voter, the controller also replaces it in the metadata quorum. \
         The value must be at least ten times broker.session.timeout.ms.";
    "highwater.healing.disk.percent.max", Int, Some("80"), ValidValues::Between(1, 100), Low, ClusterWide, Implemented,
        "Disk usage limit in percent, as df reports it. The controller recreates a lost replica on a \
         broker only if that broker's disk usage stays below this limit.";
    "initial.broker.registration.timeout.ms", Int, Some("60000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Milliseconds after which a Kafka broker aborts its startup if no controller has registered it.";
    "inter.broker.listener.name", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "Listener whose TLS and SASL settings also secure the connections between nodes. The controller \
         listener's security settings take precedence. Nodes do not use this listener's address: they \
         connect to highwater.peer.listener.";
    "internal.metadata.delete.delay.millis", Long, Some("60000"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Milliseconds for which old files of Kafka's metadata log stay on the disk. This setting exists \
         for Kafka's own tests.";
    "internal.metadata.log.segment.bytes", Int, None, ValidValues::Any, Low, ReadOnly, Accepted,
        "Size in bytes of each segment of Kafka's metadata log. This setting exists for Kafka's own \
         tests.";
    "internal.metadata.max.batch.size.in.bytes", Int, Some("8388608"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Size in bytes of the largest batch in Kafka's metadata log. This setting exists for Kafka's own \
         tests.";
    "leader.imbalance.check.interval.seconds", Long, Some("300"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Seconds between checks for partitions whose leadership can return to the preferred replica; see \
         auto.leader.rebalance.enable.";
    "leader.replication.throttled.rate", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Maximum bytes per second that this broker sends to followers that are catching up. The limit \
         applies to the replicas listed in the topic setting leader.replication.throttled.replicas.";
    "metadata.log.dir", String, None, ValidValues::Any, High, ReadOnly, Accepted,
        "Directory in which Kafka keeps its metadata log. In Highwater, the log is in the data directory, so \
         a node refuses to start if this directory is outside of log.dirs.";
    "metadata.log.max.record.bytes.between.snapshots", Long, Some("20971520"),
        ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Bytes of new metadata records after which a node writes a snapshot of all metadata. At startup \
         the node loads the latest snapshot and replays the records after it.";
    "metadata.log.max.snapshot.interval.ms", Long, Some("3600000"),
        ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Milliseconds after which a node writes a snapshot of the metadata even if little has changed. \
         With 0, snapshots depend only on metadata.log.max.record.bytes.between.snapshots.";
    "metadata.log.segment.bytes", Int, Some("1073741824"), ValidValues::AtLeast(8388608), High, ReadOnly, Accepted,
        "Size in bytes at which Kafka's metadata log begins a new file.";
    "metadata.log.segment.ms", Long, Some("604800000"), ValidValues::Any, High, ReadOnly, Accepted,
        "Milliseconds after which Kafka's metadata log begins a new file.";
    "metadata.max.idle.interval.ms", Int, Some("500"), ValidValues::AtLeast(0), Low, ReadOnly, Accepted,
        "Milliseconds after which Kafka's idle controller writes an empty metadata record.";
    "metadata.max.retention.bytes", Long, Some("104857600"), ValidValues::Any, High, ReadOnly, Accepted,
        "Total bytes of metadata log and snapshots above which Kafka deletes the oldest files.";
    "metadata.max.retention.ms", Long, Some("604800000"), ValidValues::Any, High, ReadOnly, Accepted,
        "Milliseconds for which Kafka keeps old files of its metadata log.";
    "node.id", Int, Some("1"), ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Number that identifies this node. It must be unique in the cluster. Once the node has initialized \
         its data directory, the number cannot be changed.";
    "num.replica.alter.log.dirs.threads", Int, None, ValidValues::Any, High, ReadOnly, Accepted,
        "Number of threads with which Kafka moves replicas between data directories.";
    "num.replica.fetchers", Int, Some("1"), ValidValues::AtLeast(1), High, ClusterWide, Accepted,
        "Number of threads with which a Kafka broker fetches records from each leader. In Highwater, one \
         connection to each leader serves all partitions.";
    "process.roles", List, Some("broker,controller"),
        ValidValues::OneOf(&["broker", "controller"]), High, ReadOnly, Implemented,
        "What this node does. A 'broker' serves clients and stores records. A 'controller' takes part in \
         the quorum that stores the cluster's metadata. Large clusters run the two roles on separate \
         nodes.";
    "replica.alter.log.dirs.io.max.bytes.per.second", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Accepted,
        "Maximum bytes per second that Kafka moves between its data directories.";
    "replica.fetch.backoff.ms", Int, Some("1000"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Maximum time, in milliseconds, that a follower waits before it retries a failed fetch.";
    "replica.fetch.max.bytes", Int, Some("1048576"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Maximum bytes per partition in a fetch response to a follower. If a single batch exceeds this \
         limit, the leader sends it anyway.";
    "replica.fetch.min.bytes", Int, Some("1"), ValidValues::Any, High, ReadOnly, Accepted,
        "Minimum bytes in a fetch response to a Kafka follower.";
    "replica.fetch.response.max.bytes", Int, Some("10485760"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Maximum total bytes in a fetch response to a follower.";
    "replica.fetch.wait.max.ms", Int, Some("500"), ValidValues::Any, High, ReadOnly, Implemented,
        "Milliseconds that a leader holds a follower's fetch while there are no new records to send. Keep \
         this value below replica.lag.time.max.ms.";
    "replica.high.watermark.checkpoint.interval.ms", Long, Some("5000"),
        ValidValues::Any, High, ReadOnly, Accepted,
        "Milliseconds between Kafka's checkpoints of high watermarks.";
    "replica.lag.time.max.ms", Long, Some("30000"), ValidValues::Any, High, ReadOnly, Implemented,
        "Milliseconds for which a follower may be behind its leader and still count as in sync. Writes \
         with acks=all wait for a lagging follower as long as it counts as in sync.";
    "replica.selector.class", String, None,
        ValidValues::OneOf(&[
            "org.apache.kafka.common.replica.LeaderSelector",
            "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        ]), Medium, ReadOnly, Implemented,
        "Which replica a consumer reads from. By default, consumers read from the leader. With \
         org.apache.kafka.common.replica.RackAwareReplicaSelector, a consumer reads from a replica in its \
         own rack. The consumer specifies its rack in client.rack.";
    "replica.socket.receive.buffer.bytes", Int, Some("65536"), ValidValues::Any, High, ReadOnly, Accepted,
        "Size in bytes of the receive buffer that a Kafka follower uses to fetch records from its leader.";
    "replica.socket.timeout.ms", Int, Some("30000"), ValidValues::Any, High, ReadOnly, Accepted,
        "Milliseconds for which a Kafka follower waits for a response from its leader.";
    "replication.quota.window.num", Int, Some("11"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Number of time windows over which leader.replication.throttled.rate and \
         follower.replication.throttled.rate are measured.";
    "replication.quota.window.size.seconds", Int, Some("1"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Length in seconds of each time window over which throttled replication is measured. See also \
         replication.quota.window.num.";
    "zookeeper.connect", String, None, ValidValues::Any, High, ReadOnly, Accepted,
        "ZooKeeper servers through which the brokers of Kafka 3 and earlier find each other. Highwater's nodes \
         need controller.quorum.voters instead. Without it, a new node refuses to start, unless its id is set \
         to 1 and offsets.topic.replication.factor to 1, as in the files for a single broker.";
}
