//! Definitions of Apache Kafka 4.4's broker settings for tiered storage.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of Kafka's broker settings for tiered storage.
    REMOTE:

    "follower.fetch.last.tiered.offset.enable", Boolean, Some("false"),
        ValidValues::Any, Medium, ClusterWide, Accepted,
        "Whether a new replica in Kafka skips the records that tiered storage has.";
    "remote.fetch.max.wait.ms", Int, Some("500"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds for which a consumer's fetch may wait for the object store. The read continues \
         after that, and serves the next fetch.";
    "remote.list.offsets.request.timeout.ms", Long, Some("30000"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds for which a search for an offset may wait for the object store.";
    "remote.log.index.file.cache.total.size.bytes", Long, Some("1073741824"),
        ValidValues::AtLeast(1), Low, ClusterWide, Accepted,
        "Bytes of local disk for copies of indexes from tiered storage.";
    "remote.log.index.file.cache.ttl.ms", Long, Some("900000"), ValidValues::AtLeast(-1), Low, ReadOnly, Accepted,
        "Milliseconds after its last use at which Kafka deletes its local copy of an index from tiered \
         storage; -1 keeps it while there is space.";
    "remote.log.manager.copier.thread.pool.size", Int, Some("10"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Uploads that a node runs at one time.";
    "remote.log.manager.copy.max.bytes.per.second", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Bytes per second that a node uploads to the object store.";
    "remote.log.manager.copy.quota.window.num", Int, Some("11"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Number of time windows over which Kafka measures its copying to tiered storage.";
    "remote.log.manager.copy.quota.window.size.seconds", Int, Some("1"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Seconds in one of the windows of remote.log.manager.copy.quota.window.num.";
    "remote.log.manager.expiration.thread.pool.size", Int, Some("10"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Accepted,
        "Threads with which Kafka deletes old segments from tiered storage.";
    "remote.log.manager.fetch.max.bytes.per.second", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Bytes per second that a node reads from the object store for consumers.";
    "remote.log.manager.fetch.quota.window.num", Int, Some("11"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Number of time windows over which Kafka measures its reading from tiered storage.";
    "remote.log.manager.fetch.quota.window.size.seconds", Int, Some("1"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Seconds in one of the windows of remote.log.manager.fetch.quota.window.num.";
    "remote.log.manager.follower.thread.pool.size", Int, Some("2"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Accepted,
        "Threads with which followers in Kafka keep track of what tiered storage has.";
    "remote.log.manager.task.interval.ms", Long, Some("30000"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Milliseconds between two checks of what a partition has to upload or to delete.";
    "remote.log.manager.task.retry.backoff.max.ms", Long, Some("30000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Maximum backoff between failed requests to the object store, in milliseconds.";
    "remote.log.manager.task.retry.backoff.ms", Long, Some("500"),
        ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Initial backoff in milliseconds after a failed request to the object store.";
    "remote.log.manager.task.retry.jitter", Double, Some("0.2"),
        ValidValues::Fraction(0.5), Low, ReadOnly, Accepted,
        "Fraction by which the pause after a failed attempt at tiered storage varies at random.";
    "remote.log.manager.thread.pool.size", Int, Some("2"), ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Older name of remote.log.manager.follower.thread.pool.size.";
    "remote.log.metadata.custom.metadata.max.bytes", Int, Some("128"),
        ValidValues::AtLeast(0), Low, ReadOnly, Accepted,
        "Bytes of custom metadata that a plug-in for tiered storage may add to the description of a \
         segment.";
    "remote.log.metadata.manager.class.name", String, None, ValidValues::NonEmpty, Medium, ReadOnly, Accepted,
        "Java class that keeps the list of segments in tiered storage.";
    "remote.log.metadata.manager.class.path", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Where Kafka finds the class in remote.log.metadata.manager.class.name.";
    "remote.log.metadata.manager.impl.prefix", String, Some("rlmm.config."),
        ValidValues::NonEmpty, Medium, ReadOnly, Accepted,
        "Prefix of the names of settings for the class in remote.log.metadata.manager.class.name.";
    "remote.log.metadata.manager.listener.name", String, None, ValidValues::NonEmpty, Medium, ReadOnly, Accepted,
        "Listener at which the class in remote.log.metadata.manager.class.name connects to its own \
         broker.";
    "remote.log.reader.max.pending.tasks", Int, Some("100"), ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Reads from tiered storage that may wait for one of the threads in remote.log.reader.threads.";
    "remote.log.reader.threads", Int, Some("10"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Reads of the object store that a node runs at one time for consumers.";
    "remote.log.storage.manager.class.name", String, None, ValidValues::NonEmpty, Medium, ReadOnly, Accepted,
        "Java class that reads and writes tiered storage.";
    "remote.log.storage.manager.class.path", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Where Kafka finds the class in remote.log.storage.manager.class.name.";
    "remote.log.storage.manager.impl.prefix", String, Some("rsm.config."),
        ValidValues::NonEmpty, Medium, ReadOnly, Accepted,
        "Prefix of the names of settings for the class in remote.log.storage.manager.class.name.";
    "remote.log.storage.system.enable", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the node refuses to start without an object store. It need not be set: \
         highwater.tiering.url turns tiered storage on.";
}
