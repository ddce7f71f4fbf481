//! Definitions of Apache Kafka 4.4's broker settings for tiered storage.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of Kafka's broker settings for tiered storage.
    REMOTE:

    "follower.fetch.last.tiered.offset.enable", Boolean, Some("false"),
        ValidValues::Any, Medium, ClusterWide, Accepted,
        "Whether a new replica in Kafka skips the records that are already in tiered storage.";
    "remote.fetch.max.wait.ms", Int, Some("500"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds for which a consumer's fetch may wait for the object store. If reading from the \
         store takes longer, the read continues in the background, and the consumer's next fetch receives \
         the records.";
    "remote.list.offsets.request.timeout.ms", Long, Some("30000"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Milliseconds for which an offset lookup may wait for the object store.";
    "remote.log.index.file.cache.total.size.bytes", Long, Some("1073741824"),
        ValidValues::AtLeast(1), Low, ClusterWide, Accepted,
        "Bytes of local disk for copies of indexes from tiered storage.";
    "remote.log.index.file.cache.ttl.ms", Long, Some("900000"), ValidValues::AtLeast(-1), Low, ReadOnly, Accepted,
        "Milliseconds for which Kafka keeps an unused local copy of an index from tiered storage. With \
         -1, Kafka keeps the copy as long as there is space.";
    "remote.log.manager.copier.thread.pool.size", Int, Some("10"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Maximum number of concurrent uploads from one node to the object store.";
    "remote.log.manager.copy.max.bytes.per.second", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Maximum bytes per second that a node uploads to the object store.";
    "remote.log.manager.copy.quota.window.num", Int, Some("11"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Number of time windows over which Kafka measures the rate of uploads to tiered storage.";
    "remote.log.manager.copy.quota.window.size.seconds", Int, Some("1"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Length in seconds of each time window over which Kafka measures the rate of uploads to tiered \
         storage. The number of windows is set by remote.log.manager.copy.quota.window.num.";
    "remote.log.manager.expiration.thread.pool.size", Int, Some("10"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Accepted,
        "Number of threads with which Kafka deletes old segments from tiered storage.";
    "remote.log.manager.fetch.max.bytes.per.second", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Maximum bytes per second that a node reads from the object store for consumers.";
    "remote.log.manager.fetch.quota.window.num", Int, Some("11"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Number of time windows over which Kafka measures the rate of reads from tiered storage.";
    "remote.log.manager.fetch.quota.window.size.seconds", Int, Some("1"),
        ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Length in seconds of each time window over which Kafka measures the rate of reads from tiered \
         storage. The number of windows is set by remote.log.manager.fetch.quota.window.num.";
    "remote.log.manager.follower.thread.pool.size", Int, Some("2"),
        ValidValues::AtLeast(1), Medium, ClusterWide, Accepted,
        "Number of threads with which followers in Kafka keep track of the data in tiered storage.";
    "remote.log.manager.task.interval.ms", Long, Some("30000"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Milliseconds between checks for data that the broker needs to upload to the object store or \
         delete.";
    "remote.log.manager.task.retry.backoff.max.ms", Long, Some("30000"),
        ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Maximum backoff between failed requests to the object store, in milliseconds.";
    "remote.log.manager.task.retry.backoff.ms", Long, Some("500"),
        ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Initial backoff in milliseconds after a failed request to the object store.";
    "remote.log.manager.task.retry.jitter", Double, Some("0.2"),
        ValidValues::Fraction(0.5), Low, ReadOnly, Accepted,
        "Random variation, as a fraction, in the delay before Kafka retries a failed tiered storage \
         operation.";
    "remote.log.manager.thread.pool.size", Int, Some("2"), ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Older name of remote.log.manager.follower.thread.pool.size.";
    "remote.log.metadata.custom.metadata.max.bytes", Int, Some("128"),
        ValidValues::AtLeast(0), Low, ReadOnly, Accepted,
        "Bytes of custom metadata that a plug-in for tiered storage may add to the description of a \
         segment.";
    "remote.log.metadata.manager.class.name", String, None, ValidValues::NonEmpty, Medium, ReadOnly, Accepted,
        "Java class that keeps the list of segments in tiered storage.";
    "remote.log.metadata.manager.class.path", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Where Kafka finds the Java class named by remote.log.metadata.manager.class.name.";
    "remote.log.metadata.manager.impl.prefix", String, Some("rlmm.config."),
        ValidValues::NonEmpty, Medium, ReadOnly, Accepted,
        "Prefix that marks the settings that Kafka passes to the Java class named by \
         remote.log.metadata.manager.class.name.";
    "remote.log.metadata.manager.listener.name", String, None, ValidValues::NonEmpty, Medium, ReadOnly, Accepted,
        "Listener that Kafka's metadata plug-in for tiered storage uses to connect to the local broker. \
         See remote.log.metadata.manager.class.name.";
    "remote.log.reader.max.pending.tasks", Int, Some("100"), ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Maximum number of reads from tiered storage that may wait for a free reader thread (see \
         remote.log.reader.threads).";
    "remote.log.reader.threads", Int, Some("10"), ValidValues::AtLeast(1), Medium, ClusterWide, Implemented,
        "Maximum number of concurrent reads from the object store that a node performs for consumers.";
    "remote.log.storage.manager.class.name", String, None, ValidValues::NonEmpty, Medium, ReadOnly, Accepted,
        "Java class that reads and writes tiered storage.";
    "remote.log.storage.manager.class.path", String, None, ValidValues::Any, Medium, ReadOnly, Accepted,
        "Where Kafka finds the Java class named by remote.log.storage.manager.class.name.";
    "remote.log.storage.manager.impl.prefix", String, Some("rsm.config."),
        ValidValues::NonEmpty, Medium, ReadOnly, Accepted,
        "Prefix that marks the settings that Kafka passes to the Java class named by \
         remote.log.storage.manager.class.name.";
    "remote.log.storage.system.enable", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the node refuses to start if no object store is configured. You do not need this setting \
         to turn tiered storage on: setting highwater.tiering.url is enough.";
}
