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
        "Seconds in one of the windows of alter.log.dirs.replication.quota.window.num.";
    "auto.leader.rebalance.enable", Boolean, Some("true"), ValidValues::Any, High, ReadOnly, Implemented,
        "Whether leadership returns to each partition's preferred (first) replica once that replica is \
         back in sync. It spreads the load evenly after restarts.";
    "broker.heartbeat.interval.ms", Int, Some("300"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Milliseconds between two heartbeats of a broker to the controller.";
    "broker.id", Int, Some("-1"), ValidValues::Any, High, ReadOnly, Implemented,
        "Older name of node.id. If both are set, they must agree.";
    "broker.rack", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "Rack or zone of this broker. New topics get their replicas in different racks, and consumers \
         can read nearby with replica.selector.class.";
    "broker.session.timeout.ms", Int, Some("1800"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Milliseconds without a heartbeat after which the controller fences a broker and elects new \
         leaders for its partitions. Shorter means a faster failover, and more false alarms on busy \
         machines.";
    "controlled.shutdown.enable", Boolean, Some("true"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether a broker transfers its partition leaderships before it shuts down. Otherwise clients \
         wait until the controller notices that it is gone.";
    "controller.listener.names", List, Some("CONTROLLER"), ValidValues::Any, High, ReadOnly, Implemented,
        "Names of the listeners that belong to controllers. Other nodes connect at the first of them \
         if highwater.peer.listener is not set; clients are not served there.";
    "controller.performance.always.log.threshold.ms", Long, Some("2000"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Accepted,
        "Duration in milliseconds above which Kafka's controller logs an operation as slow.";
    "controller.performance.sample.period.ms", Long, Some("60000"),
        ValidValues::AtLeast(100), Medium, ReadOnly, Accepted,
        "Milliseconds between two log lines about the speed of Kafka's controller.";
    "controller.quorum.append.linger.ms", Int, Some("25"), ValidValues::AtLeast(0), Medium, ReadOnly, Accepted,
        "Milliseconds for which Kafka's controller gathers metadata records before it writes them.";
    "controller.quorum.auto.join.enable", Boolean, Some("false"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Whether a new Kafka controller gets a vote by itself. Here highwater.healing decides that.";
    "controller.quorum.bootstrap.servers", List, Some(""), ValidValues::Any, High, ReadOnly, Implemented,
        "HOST:PORT of running controllers, separated by commas, through which a new node discovers its \
         cluster. If the list names only this node, it starts a new cluster.";
    "controller.quorum.election.backoff.max.ms", Int, Some("1000"),
        ValidValues::AtLeast(0), High, ReadOnly, Accepted,
        "Kafka's maximum backoff between two controller elections, in milliseconds.";
    "controller.quorum.election.timeout.ms", Int, Some("1000"), ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Milliseconds for which a voter waits before it starts an election, when no active controller \
         is known. It then waits a quarter to half as long for votes.";
    "controller.quorum.fetch.max.bytes", Int, Some("1048576"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Bytes of metadata records that the active controller sends in one response. It sends at least \
         one batch. Values above the default are capped at the default.";
    "controller.quorum.fetch.snapshot.max.bytes", Int, Some("1048576"),
        ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Bytes of a metadata snapshot that the active controller sends in one response. Values above \
         the default are capped at the default.";
    "controller.quorum.fetch.timeout.ms", Int, Some("1500"), ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Milliseconds without a message from the active controller after which the others elect a new \
         one. An active controller that no majority follows steps down after one and a half times as \
         long.";
    "controller.quorum.request.timeout.ms", Int, Some("2000"), ValidValues::AtLeast(0), Medium, ReadOnly, Accepted,
        "Milliseconds for which Kafka's controllers wait for a response from each other.";
    "controller.quorum.retry.backoff.ms", Int, Some("20"), ValidValues::AtLeast(0), Low, ReadOnly, Accepted,
        "Milliseconds after which Kafka's controllers repeat a failed request to each other.";
    "controller.quorum.voters", List, Some(""), ValidValues::Any, High, ReadOnly, Implemented,
        "Controllers that vote in a new cluster, as ID@HOST:PORT, separated by commas. The flag \
         --initial-controllers overrides it. Once the cluster exists, it keeps its own list of voters.";
    "controller.quota.window.num", Int, Some("11"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Number of time windows over which the controller measures how many partitions a client creates \
         and deletes.";
    "controller.quota.window.size.seconds", Int, Some("1"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Seconds in one of the windows of controller.quota.window.num.";
    "controller.socket.timeout.ms", Int, Some("30000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Milliseconds for which a Kafka broker waits for a response from the controller.";
    "default.replication.factor", Int, Some("1"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Default replication factor of new topics. DescribeConfigs reports Kafka's default of 1, but \
         unless you set this, a topic gets one replica on each broker, and three at most.";
    "early.start.listeners", List, None, ValidValues::Any, High, ReadOnly, Accepted,
        "Listeners that Kafka opens before its authorizer is ready.";
    "follower.replication.throttled.rate", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Bytes per second that this broker copies for replicas that catch up. It applies to those in \
         the topic setting follower.replication.throttled.replicas.";
    "highwater.broker.drained", Boolean, Some("false"), ValidValues::Any, Medium, PerBroker, Implemented,
        "Whether the broker is drained. Other brokers then lead its partitions where possible. It gets \
         a replica of a new partition only if the placement needs this broker or its rack. `highwater \
         cluster drain` and `undrain` set it.";
    "highwater.broker.replacing", Boolean, Some("false"), ValidValues::Any, Low, PerBroker, Implemented,
        "Whether the node is being readmitted as a voter after its disk was replaced. The controller \
         sets it, and clears it when the node votes again. `highwater cluster remove-voter` clears it, \
         too.";
    "highwater.election.wait.ms", Int, Some("10000"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Milliseconds for which a replica that may lack records, for example after a crash, waits for \
         offline replicas before it becomes leader. If they return in time, the replica with the \
         longest log is elected.";
    "highwater.healing", String, None, ValidValues::OneOf(&["on", "advise", "off"]), High, ClusterWide, Implemented,
        "Whether the controller restores lost replicas and voters. With 'advise' it only reports what it \
         would do. Unless you set this, a new cluster has 'on', and an upgraded or restored one 'advise'.";
    "highwater.healing.bytes.per.second", Long, Some("50000000"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Bytes per second at which each broker copies existing records to restore replicas. Records \
         that producers write meanwhile do not count.";
    "highwater.healing.delay.ms", Long, Some("900000"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds for which a node may be down before the controller recreates its replicas and its \
         vote elsewhere. It must be at least ten times broker.session.timeout.ms.";
    "highwater.healing.disk.percent.max", Int, Some("80"), ValidValues::Between(1, 100), Low, ClusterWide, Implemented,
        "Disk usage limit in percent, as df reports it. The controller restores a replica on a broker \
         only if the usage stays below this limit.";
    "initial.broker.registration.timeout.ms", Int, Some("60000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Milliseconds after which a Kafka broker gives up its start if no controller has registered \
         it.";
    "inter.broker.listener.name", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "If this listener has TLS or SASL, connections between nodes use its security settings. Nodes \
         still connect at highwater.peer.listener.";
    "internal.metadata.delete.delay.millis", Long, Some("60000"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Milliseconds for which old files of Kafka's metadata log stay on the disk. For Kafka's own \
         tests.";
    "internal.metadata.log.segment.bytes", Int, None, ValidValues::Any, Low, ReadOnly, Accepted,
        "Bytes of a segment of Kafka's metadata log. For Kafka's own tests.";
    "internal.metadata.max.batch.size.in.bytes", Int, Some("8388608"), ValidValues::Any, Low, ReadOnly, Accepted,
        "Bytes of the largest batch in Kafka's metadata log. For Kafka's own tests.";
    "leader.imbalance.check.interval.seconds", Long, Some("300"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Seconds between two checks for partitions that their preferred replica could lead again; see \
         auto.leader.rebalance.enable.";
    "leader.replication.throttled.rate", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Bytes per second that this broker sends to followers that are catching up. It applies to the \
         replicas in the topic setting leader.replication.throttled.replicas.";
    "metadata.log.dir", String, None, ValidValues::Any, High, ReadOnly, Accepted,
        "Directory in which Kafka keeps its metadata log. Here the log is in the data directory.";
    "metadata.log.max.record.bytes.between.snapshots", Long, Some("20971520"),
        ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Bytes of new metadata records after which a node writes a snapshot of all metadata. At startup \
         the node loads the latest snapshot and replays the records after it.";
    "metadata.log.max.snapshot.interval.ms", Long, Some("3600000"),
        ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Milliseconds after which a node writes a snapshot of the metadata even if little has changed; \
         with 0, snapshots depend only on metadata.log.max.record.bytes.between.snapshots.";
    "metadata.log.segment.bytes", Int, Some("1073741824"), ValidValues::AtLeast(8388608), High, ReadOnly, Accepted,
        "Bytes at which Kafka's metadata log begins a new file.";
    "metadata.log.segment.ms", Long, Some("604800000"), ValidValues::Any, High, ReadOnly, Accepted,
        "Milliseconds after which Kafka's metadata log begins a new file.";
    "metadata.max.idle.interval.ms", Int, Some("500"), ValidValues::AtLeast(0), Low, ReadOnly, Accepted,
        "Milliseconds after which Kafka's idle controller writes an empty metadata record.";
    "metadata.max.retention.bytes", Long, Some("104857600"), ValidValues::Any, High, ReadOnly, Accepted,
        "Total bytes of metadata log and snapshots above which Kafka deletes the oldest.";
    "metadata.max.retention.ms", Long, Some("604800000"), ValidValues::Any, High, ReadOnly, Accepted,
        "Milliseconds for which Kafka keeps old files of its metadata log.";
    "node.id", Int, Some("1"), ValidValues::AtLeast(0), High, ReadOnly, Implemented,
        "Number of this node, different for each node of the cluster. It belongs to the data directory \
         and never changes.";
    "num.replica.alter.log.dirs.threads", Int, None, ValidValues::Any, High, ReadOnly, Accepted,
        "Threads with which Kafka moves replicas between data directories.";
    "num.replica.fetchers", Int, Some("1"), ValidValues::AtLeast(1), High, ClusterWide, Accepted,
        "Threads with which a Kafka broker copies from each leader. Here one connection to each leader \
         serves all partitions.";
    "process.roles", List, Some("broker,controller"),
        ValidValues::OneOf(&["broker", "controller"]), High, ReadOnly, Implemented,
        "What this node does: a 'broker' serves clients and stores records, a 'controller' takes part \
         in the quorum that stores the cluster's metadata. Large clusters separate the two.";
    "replica.alter.log.dirs.io.max.bytes.per.second", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Accepted,
        "Bytes per second that Kafka moves between its data directories.";
    "replica.fetch.backoff.ms", Int, Some("1000"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Maximum backoff of a follower after failed fetches, in milliseconds.";
    "replica.fetch.max.bytes", Int, Some("1048576"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Maximum bytes per partition in a fetch response to a follower. A single larger batch is still \
         sent.";
    "replica.fetch.min.bytes", Int, Some("1"), ValidValues::Any, High, ReadOnly, Accepted,
        "Minimum bytes in a fetch response to a Kafka follower.";
    "replica.fetch.response.max.bytes", Int, Some("10485760"), ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Maximum total bytes in a fetch response to a follower.";
    "replica.fetch.wait.max.ms", Int, Some("500"), ValidValues::Any, High, ReadOnly, Implemented,
        "Milliseconds after which a follower gets a response even if there are no new records. Keep it \
         below replica.lag.time.max.ms.";
    "replica.high.watermark.checkpoint.interval.ms", Long, Some("5000"),
        ValidValues::Any, High, ReadOnly, Accepted,
        "Milliseconds between two of Kafka's checkpoints of high watermarks.";
    "replica.lag.time.max.ms", Long, Some("30000"), ValidValues::Any, High, ReadOnly, Implemented,
        "Milliseconds for which a follower may be behind its leader and still count as in sync. Writes \
         with acks=all wait for it until then.";
    "replica.selector.class", String, None,
        ValidValues::OneOf(&[
            "org.apache.kafka.common.replica.LeaderSelector",
            "org.apache.kafka.common.replica.RackAwareReplicaSelector",
        ]), Medium, ReadOnly, Implemented,
        "Which replica a consumer reads from. With \
         org.apache.kafka.common.replica.RackAwareReplicaSelector it is one in the consumer's own rack \
         (client.rack), otherwise the leader.";
    "replica.socket.receive.buffer.bytes", Int, Some("65536"), ValidValues::Any, High, ReadOnly, Accepted,
        "Bytes of the receive buffer with which a Kafka follower copies from its leader.";
    "replica.socket.timeout.ms", Int, Some("30000"), ValidValues::Any, High, ReadOnly, Accepted,
        "Milliseconds for which a Kafka follower waits for a response from its leader.";
    "replication.quota.window.num", Int, Some("11"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Number of time windows over which leader.replication.throttled.rate and \
         follower.replication.throttled.rate are measured.";
    "replication.quota.window.size.seconds", Int, Some("1"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Seconds in one of the windows of replication.quota.window.num.";
}
