//! Definitions of the general broker settings for sockets, topics, quotas and metrics, based on Apache Kafka
//! 4.3.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of the general broker settings for sockets, topics, quotas and metrics.
    SERVER:

    "advertised.listeners", List, None, ValidValues::Any, High, ReadOnly, Implemented,
        "Addresses that the broker advertises to clients, as NAME://HOST:PORT. Set it if they cannot \
         reach the addresses that the broker listens on, for example from outside a container or a \
         private network.";
    "alter.config.policy.class.name", Class, None, ValidValues::Any, Low, ReadOnly, Refused,
        "Java class that approves changes of settings in Kafka. This broker runs no Java plug-ins.";
    "auto.create.topics.enable", Boolean, Some("true"), ValidValues::Any, High, ReadOnly, Implemented,
        "Whether the broker automatically creates a missing topic when a client requests it. Turn it \
         off if misspelt names must not become topics.";
    "background.threads", Int, Some("10"), ValidValues::AtLeast(1), High, ClusterWide, Accepted,
        "Threads for Kafka's background work.";
    "client.quota.callback.class", Class, None, ValidValues::Any, Low, ReadOnly, Refused,
        "Java class that decides the quotas of clients in Kafka. This broker runs no Java plug-ins.";
    "config.providers", List, Some(""), ValidValues::Any, Low, ClusterWide, Refused,
        "Java plug-ins from which Kafka reads values such as passwords. This broker runs none.";
    "connections.max.idle.ms", Long, Some("600000"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Milliseconds after which the broker closes a connection that carries no data; -1 keeps it \
         open.";
    "create.topic.policy.class.name", Class, None, ValidValues::Any, Low, ReadOnly, Refused,
        "Java class that approves new topics in Kafka. This broker runs no Java plug-ins.";
    "delete.topic.enable", Boolean, Some("true"), ValidValues::Any, High, ReadOnly, Implemented,
        "Whether clients can delete topics.";
    "fetch.max.bytes", Int, Some("57671680"), ValidValues::AtLeast(1024), Medium, ReadOnly, Implemented,
        "Maximum bytes of records in one fetch response, even if the consumer requests more. A single \
         larger batch is still sent.";
    "fetch.purgatory.purge.interval.requests", Int, Some("1000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Number of fetches after which Kafka clears its list of waiting ones.";
    "highwater.admin.listener", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "HOST:PORT at which the node serves its web UI (/), metrics (/metrics) and health (/livez, \
         /readyz) over HTTP, or none. If it is not set, only this machine can connect: at port 9697 \
         for a broker on port 9092, at 9698 for one on 9093 and so on, else at a free port.";
    "highwater.admin.password", Password, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "Password that gives access to all pages of the web UI, with any user name. If it is not set, \
         access from other machines requires a user's login. Metrics and health checks need no \
         password.";
    "highwater.admin.schema.registry.config", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "File with the credentials and the trust store for the web UI's schema registry, as in a client.properties: \
         basic.auth.user.info, bearer.auth.token, schema.registry.ssl.truststore.location.";
    "highwater.admin.schema.registry.url", Password, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "Address of a schema registry that the web UI uses instead of the cluster's own, to show \
         schemas and decode records. It may hold USER:PASSWORD@ before the host.";
    "highwater.admin.write", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the web UI can send records and change topics, groups and schemas without a user's login. For \
         users who log in, their ACLs decide.";
    "highwater.busy.poll.us", Long, Some("100"), ValidValues::Between(0, 1000), Medium, ReadOnly, Implemented,
        "Microseconds for which a processor core busy-polls for a client that sends one small request \
         after another. It makes such clients faster and uses at most half of the cores; 0 turns it \
         off.";
    "highwater.cluster.color", String, None,
        ValidValues::OneOf(&["red", "orange", "yellow", "green", "blue", "purple", "gray"]), Low, ClusterWide, Implemented,
        "Colour of the cluster's name in the web UI, so that production looks different from staging.";
    "highwater.cluster.name", String, None, ValidValues::Any, Low, ClusterWide, Implemented,
        "Name that the web UI shows in its header, in confirmations and on the login form, where anybody can \
         read it. If it is not set, the web UI shows the cluster's id.";
    "highwater.delete.internal.topic.enable", Boolean, Some("false"), ValidValues::Any, Low, ClusterWide, Implemented,
        "Whether clients can delete internal topics such as __consumer_offsets, and so all state that \
         these topics store. It does not apply to __schemas.";
    "highwater.fetch.pacing", Boolean, Some("true"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Whether earlier releases hold back consumers of librdkafka that pause. Set fetch.queue.backoff.ms=10 in \
         such a consumer instead.";
    "highwater.http.connections.max.idle.ms", Int, Some("75000"), ValidValues::AtLeast(100), Low, ReadOnly, Implemented,
        "Milliseconds after which the HTTP port closes an idle connection. Keep it above the keep-alive timeout \
         of a load balancer, which is 600 seconds at Google Cloud.";
    "highwater.http.consumer.idle.ms", Int, Some("300000"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Milliseconds without a request after which a consumer instance of the HTTP port is deleted.";
    "highwater.http.listener", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "HOST:PORT at which the node serves records over HTTP, usually at port 8082. If it is not set, or \
         none, the node has no such port.";
    "highwater.http.max.consumers", Int, Some("1000"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Consumer instances that the HTTP port of one node holds. A low limit of open files allows fewer.";
    "highwater.http.max.consumers.per.user", Int, Some("100"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Consumer instances that one authenticated user may have on one node.";
    "highwater.http.max.request.bytes", Int, Some("16777216"),
        ValidValues::Between(1024, 268_435_456), Low, ReadOnly, Implemented,
        "Bytes that the body of a request to the HTTP port may have, also after decompression.";
    "highwater.http.max.streams", Int, Some("20000"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Event streams that may be open at the HTTP port of one node. A low limit of open files allows fewer.";
    "highwater.http.max.streams.per.user", Int, Some("10000"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Event streams that one authenticated user may have open on one node.";
    "highwater.http.request.timeout.ms", Int, Some("15000"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Milliseconds for which a request to the HTTP port waits for the cluster before it gets status 503.";
    "highwater.http.stream.heartbeat.ms", Int, Some("15000"), ValidValues::AtLeast(10), Low, ReadOnly, Implemented,
        "Milliseconds between two heartbeats of an idle event stream. Keep it below the idle timeout of proxies.";
    "highwater.peer.advertised.listener", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "HOST:PORT that this node advertises to other nodes. The default is the address in \
         highwater.peer.listener.";
    "highwater.peer.listener", String, Some("127.0.0.1:0"), ValidValues::Any, High, ReadOnly, Implemented,
        "HOST:PORT at which other nodes of the cluster connect; port 0 takes a free one. Anyone who can \
         reach it can act as a node, unless highwater.peer.tls is required.";
    "highwater.schemas.listener", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "HOST:PORT at which the node serves the schema registry over HTTP, usually at port 8081. If it \
         is not set, or none, the node has no such port, and commands can only read schemas through it.";
    "highwater.time.slice.us", Long, Some("100"), ValidValues::Between(0, 100_000), Low, ReadOnly, Implemented,
        "Scheduler time slice of the request threads in microseconds, on Linux 6.12 and later. A short \
         slice wakes them sooner on a busy machine, without increasing their share of CPU time. The \
         kernel gives at least 100; 0 keeps its default.";
    "kafka.metrics.polling.interval.secs", Int, Some("10"), ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Seconds between two readings of metrics by the plug-ins in kafka.metrics.reporters.";
    "kafka.metrics.reporters", List, Some(""), ValidValues::Any, Low, ReadOnly, Accepted,
        "Java plug-ins that pass on Kafka's older metrics. For this broker's metrics see \
         highwater.admin.listener.";
    "listener.security.protocol.map", String, Some("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"),
        ValidValues::Any, Low, ReadOnly, Implemented,
        "Protocol of each listener, as NAME:PROTOCOL. The protocols are PLAINTEXT, SSL, SASL_PLAINTEXT \
         and SASL_SSL.";
    "listeners", List, Some("PLAINTEXT://127.0.0.1:9092"), ValidValues::Any, High, ReadOnly, Implemented,
        "Addresses at which the broker listens, as NAME://HOST:PORT, separated by commas. Without a \
         host it listens at every address of the machine.";
    "max.connection.creation.rate", Int, Some("2147483647"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "New connections that the broker accepts per second; more have to wait. It can be set for one \
         listener, as listener.name.NAME.max.connection.creation.rate.";
    "max.connections", Int, Some("2147483647"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Connections that the broker keeps open at once; more have to wait until others close. It can \
         be set for one listener, as listener.name.NAME.max.connections.";
    "max.connections.per.ip", Int, Some("2147483647"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Connections that one address may have open at once; the broker closes any further ones.";
    "max.connections.per.ip.overrides", String, Some(""), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Exceptions to max.connections.per.ip, as ADDRESS:COUNT, separated by commas. Host names are \
         refused.";
    "max.incremental.fetch.session.cache.slots", Int, Some("1000"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Maximum number of fetch sessions that the broker caches. A consumer without one names all its \
         partitions in every request, so raise it if there are more consumers; 0 turns sessions off.";
    "max.request.partition.size.limit", Int, Some("2000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Maximum number of partitions in one DescribeTopicPartitions response. Clients page through the \
         rest.";
    "metric.reporters", List, Some(""), ValidValues::Any, Low, ClusterWide, Accepted,
        "Java plug-ins that pass on Kafka's metrics. For this broker's metrics see \
         highwater.admin.listener.";
    "metrics.num.samples", Int, Some("2"), ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Number of time windows over which Kafka averages its metrics.";
    "metrics.recording.level", String, Some("INFO"), ValidValues::Any, Low, ReadOnly, Accepted,
        "How much detail Kafka's metrics have: INFO, DEBUG or TRACE.";
    "metrics.sample.window.ms", Long, Some("30000"), ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Milliseconds in one time window of Kafka's metrics.";
    "num.io.threads", Int, Some("8"), ValidValues::AtLeast(1), High, ClusterWide, Accepted,
        "Threads with which Kafka carries out requests. This broker uses as many as there are \
         processor cores.";
    "num.network.threads", Int, Some("3"), ValidValues::AtLeast(1), High, ClusterWide, Accepted,
        "Threads with which each of Kafka's listeners reads requests and sends responses. This broker \
         uses as many as there are processor cores, foreverything.";
    "num.partitions", Int, Some("1"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Default number of partitions of new topics.";
    "producer.purgatory.purge.interval.requests", Int, Some("1000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Number of produce requests after which Kafka clears its list of waiting ones.";
    "queued.max.request.bytes", Long, Some("268435456"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Maximum bytes of requests queued in memory. At the limit, the broker stops reading until it \
         has completed some requests. -1 sets no limit.";
    "queued.max.requests", Int, Some("500"), ValidValues::AtLeast(1), High, ReadOnly, Accepted,
        "Number of waiting requests at which Kafka stops reading requests.";
    "quota.window.num", Int, Some("11"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Number of time windows over which the broker measures the quota usage of clients. With more \
         windows, a short burst is throttled less.";
    "quota.window.size.seconds", Int, Some("1"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Seconds in one time window of client quotas.";
    "request.timeout.ms", Int, Some("30000"), ValidValues::Any, High, ReadOnly, Implemented,
        "Milliseconds for which the broker tries to forward a client's request to the controller before \
         the client gets an error.";
    "server.max.startup.time.ms", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Accepted,
        "Milliseconds that the start of a Kafka broker may take.";
    "socket.connection.setup.timeout.max.ms", Long, Some("30000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Milliseconds to which Kafka raises socket.connection.setup.timeout.ms after failed attempts.";
    "socket.connection.setup.timeout.ms", Long, Some("10000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Milliseconds for which Kafka waits for a new connection to another node.";
    "socket.listen.backlog.size", Int, Some("50"), ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Connections that the operating system holds until Kafka accepts them.";
    "socket.receive.buffer.bytes", Int, Some("1048576"), ValidValues::Any, High, ReadOnly, Implemented,
        "Bytes of the receive buffer of each client connection; -1 leaves the size to the operating \
         system. Larger ones help producers that are far away.";
    "socket.request.max.bytes", Int, Some("104857600"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Bytes of the largest request that the broker reads. It closes the connection of a client that \
         sends a larger one.";
    "socket.send.buffer.bytes", Int, Some("262144"), ValidValues::Any, High, ReadOnly, Implemented,
        "Bytes of the send buffer of each client connection; -1 leaves the size to the operating \
         system. Larger ones help consumers that are far away.";
    "telemetry.max.bytes", Int, Some("1048576"), ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Bytes of metrics that a client may push to Kafka in one request.";
    "unstable.api.versions.enable", Boolean, Some("false"), ValidValues::Any, High, ReadOnly, Refused,
        "Whether clients may use versions of requests that are not final. This broker has none.";
    "unstable.feature.versions.enable", Boolean, Some("false"), ValidValues::Any, High, ReadOnly, Refused,
        "Whether the cluster may use feature levels that are not final. This broker has none.";
}
