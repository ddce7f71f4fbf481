//! Definitions of the general broker settings for sockets, topics, quotas and metrics, based on Apache Kafka
//! 4.3.

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of the general broker settings for sockets, topics, quotas and metrics.
    SERVER:

    "advertised.listeners", List, None, ValidValues::Any, High, ReadOnly, Implemented,
        "Addresses that the broker advertises to clients, as NAME://HOST:PORT. Use this setting if \
         clients cannot reach the addresses that the broker listens on, for example from outside a \
         container or a private network.";
    "alter.config.policy.class.name", Class, None, ValidValues::Any, Low, ReadOnly, Refused,
        "Java class that approves changes of settings in Kafka. Highwater runs no Java plug-ins.";
    "auto.create.topics.enable", Boolean, Some("true"), ValidValues::Any, High, ReadOnly, Implemented,
        "Whether the broker automatically creates a missing topic when a client requests it. Turn this \
         setting off to prevent a misspelt name from creating a topic.";
    "background.threads", Int, Some("10"), ValidValues::AtLeast(1), High, ClusterWide, Accepted,
        "Number of threads for Kafka's background work.";
    "client.quota.callback.class", Class, None, ValidValues::Any, Low, ReadOnly, Refused,
        "Java class that decides the quotas of clients in Kafka. Highwater runs no Java plug-ins.";
    "config.providers", List, Some(""), ValidValues::Any, Low, ClusterWide, Refused,
        "Java plug-ins from which Kafka reads values such as passwords. Highwater runs no Java plug-ins.";
    "connections.max.idle.ms", Long, Some("600000"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Milliseconds after which the broker closes a connection that carries no data; -1 keeps idle \
         connections open.";
    "create.topic.policy.class.name", Class, None, ValidValues::Any, Low, ReadOnly, Refused,
        "Java class that approves new topics in Kafka. Highwater runs no Java plug-ins.";
    "delete.topic.enable", Boolean, Some("true"), ValidValues::Any, High, ReadOnly, Implemented,
        "Whether clients can delete topics.";
    "fetch.max.bytes", Int, Some("57671680"), ValidValues::AtLeast(1024), Medium, ReadOnly, Implemented,
        "Maximum bytes of records in one fetch response, even if the consumer requests more. If a single \
         batch exceeds this limit, the broker still sends that batch.";
    "fetch.purgatory.purge.interval.requests", Int, Some("1000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Number of fetches after which Kafka cleans up its list of delayed requests.";
    "highwater.admin.listener", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "HOST:PORT at which the node serves its web UI (/), metrics (/metrics) and health (/livez, \
         /readyz) over HTTP. The value 'none' turns this port off. By default, the port accepts only \
         local connections. The default HTTP port is 9697 if the broker's client port is 9092, 9698 if it \
         is 9093, and so on up to client port 9191. For any other client port, or if the default HTTP \
         port is in use, the node picks a free port.";
    "highwater.admin.password", Password, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "Password that gives access to all pages of the web UI, with any user name. If you set no \
         password, anyone who connects from another machine must log in as a user of the cluster. Metrics \
         and health checks need no password.";
    "highwater.admin.schema.registry.config", String, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "File with the credentials and the trust store that the web UI uses to connect to the schema \
         registry at highwater.admin.schema.registry.url. The file has the format of a Kafka client's \
         properties file, with keys such as basic.auth.user.info, bearer.auth.token and \
         schema.registry.ssl.truststore.location.";
    "highwater.admin.schema.registry.url", Password, None, ValidValues::Any, Low, ReadOnly, Implemented,
        "Address of an external schema registry. The web UI uses this registry instead of the built-in \
         one to show schemas and decode records. The address may include USER:PASSWORD@ before the host.";
    "highwater.admin.write", Boolean, Some("false"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Whether the web UI accepts changes from visitors who have not logged in as a user of the cluster, \
         including visitors who use the admin password. If true, these visitors can send records and \
         change topics, groups and schemas. Users of the cluster can do whatever their ACLs allow.";
    "highwater.busy.poll.us", Long, Some("100"), ValidValues::Between(0, 1000), Medium, ReadOnly, Implemented,
        "Microseconds for which a broker thread keeps polling for a client's next request before the \
         thread sleeps. Polling speeds up clients that send one small request after another. Polling uses \
         at most half of the processor cores. A value of 0 turns polling off.";
    "highwater.cluster.color", String, None,
        ValidValues::OneOf(&["red", "orange", "yellow", "green", "blue", "purple", "gray"]), Low, ClusterWide, Implemented,
        "Colour of the cluster's name in the web UI, so that production looks different from staging.";
    "highwater.cluster.name", String, None, ValidValues::Any, Low, ClusterWide, Implemented,
        "Cluster name that the web UI shows in its header, in confirmation prompts and on the login form. \
         Anybody who can reach the login form can read the name. By default, the web UI shows the \
         cluster's id.";
    "highwater.delete.internal.topic.enable", Boolean, Some("false"), ValidValues::Any, Low, ClusterWide, Implemented,
        "Whether clients can delete internal topics such as __consumer_offsets. Deleting such a topic \
         destroys all the state that it stores. This setting does not apply to __schemas, the schema \
         registry's topic.";
    "highwater.http.connections.max.idle.ms", Int, Some("75000"), ValidValues::AtLeast(100), Low, ReadOnly, Implemented,
        "Milliseconds after which the node closes an idle connection to the HTTP port (see \
         highwater.http.listener). Keep this value above the keep-alive timeout of your load balancer. On \
         Google Cloud, for example, the keep-alive timeout is 600 seconds.";
    "highwater.http.consumer.idle.ms", Int, Some("300000"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Milliseconds that an HTTP consumer instance may go without a request before the node deletes the \
         instance. An instance is a Kafka consumer that the node runs for an HTTP client.";
    "highwater.http.listener", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "HOST:PORT at which the node serves records over HTTP, usually at port 8082. If you set no value, \
         or set 'none', the node does not open this port.";
    "highwater.http.max.consumers", Int, Some("1000"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Maximum number of HTTP consumer instances (Kafka consumers that run on behalf of HTTP clients) \
         on one node. A low limit on open files (`ulimit -n`) reduces this maximum.";
    "highwater.http.max.consumers.per.user", Int, Some("100"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Maximum number of HTTP consumer instances (Kafka consumers that run on behalf of HTTP clients) \
         that one authenticated user may have on one node.";
    "highwater.http.max.request.bytes", Int, Some("16777216"),
        ValidValues::Between(1024, 268_435_456), Low, ReadOnly, Implemented,
        "Maximum size in bytes of a request body sent to the HTTP port (see highwater.http.listener). A \
         compressed body must also fit this limit after decompression.";
    "highwater.http.max.streams", Int, Some("20000"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Maximum number of server-sent event streams that may be open at the HTTP port of one node. A low \
         limit on open files (`ulimit -n`) reduces this maximum.";
    "highwater.http.max.streams.per.user", Int, Some("10000"), ValidValues::AtLeast(0), Low, ReadOnly, Implemented,
        "Maximum number of server-sent event streams that one authenticated user may have open on one \
         node.";
    "highwater.http.request.timeout.ms", Int, Some("15000"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Milliseconds for which the node waits for the cluster while handling a request to the HTTP port \
         (see highwater.http.listener). After this time, the node responds with status 503.";
    "highwater.http.stream.heartbeat.ms", Int, Some("15000"), ValidValues::AtLeast(10), Low, ReadOnly, Implemented,
        "Milliseconds between the heartbeats that the node sends on an idle server-sent event stream. \
         Keep this value below the idle timeout of any proxy between the node and its clients.";
    "highwater.peer.advertised.listener", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "HOST:PORT that this node advertises to other nodes. By default, the node advertises the address \
         at which it listens for other nodes. If advertised.listeners or controller.quorum.voters gives an \
         address for that listener, the node advertises the given address.";
    "highwater.peer.listener", String, Some("127.0.0.1:0"), ValidValues::Any, High, ReadOnly, Implemented,
        "HOST:PORT at which this node listens for connections from the cluster's other nodes. Port 0 \
         selects a free port. If you set no value and the node has a controller listener (see \
         controller.listener.names), the node uses the address of that listener. Anyone who can reach the \
         port can act as a node, unless highwater.peer.tls or highwater.peer.login is set to 'required'.";
    "highwater.schemas.listener", String, None, ValidValues::Any, Medium, ReadOnly, Implemented,
        "HOST:PORT at which the node serves the schema registry over HTTP, usually at port 8081. If you \
         set no value, or set 'none', the node does not open this port. In that case, `highwater` \
         commands that connect to this node can read schemas but cannot change them.";
    "highwater.time.slice.us", Long, Some("100"), ValidValues::Between(0, 100_000), Low, ReadOnly, Implemented,
        "Scheduler time slice of the request threads in microseconds, on Linux 6.12 and later. A short \
         slice lets those threads wake sooner on a busy machine, without increasing their share of CPU \
         time. The kernel's minimum slice is 100 microseconds. A value of 0 keeps the kernel's default \
         slice.";
    "kafka.metrics.polling.interval.secs", Int, Some("10"), ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Seconds between readings of metrics by the plug-ins in kafka.metrics.reporters.";
    "kafka.metrics.reporters", List, Some(""), ValidValues::Any, Low, ReadOnly, Accepted,
        "Java plug-ins that export Kafka's older metrics. For Highwater's metrics, see \
         highwater.admin.listener.";
    "listener.security.protocol.map", String, Some("SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT"),
        ValidValues::Any, Low, ReadOnly, Implemented,
        "Protocol of each listener, as NAME:PROTOCOL. The protocols are PLAINTEXT, SSL, SASL_PLAINTEXT \
         and SASL_SSL.";
    "listeners", List, Some("PLAINTEXT://127.0.0.1:9092"), ValidValues::Any, High, ReadOnly, Implemented,
        "Addresses at which the broker listens, as NAME://HOST:PORT, separated by commas. If you omit the \
         host, the broker listens on every address of the machine.";
    "max.connection.creation.rate", Int, Some("2147483647"),
        ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Maximum number of new connections that the broker accepts per second. Further connections must \
         wait. To limit a single listener, set listener.name.NAME.max.connection.creation.rate.";
    "max.connections", Int, Some("2147483647"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Maximum number of open connections on the broker. At the limit, a new connection must wait until \
         an existing connection closes. A low limit on open files (`ulimit -n`) reduces this maximum. To \
         limit a single listener, set listener.name.NAME.max.connections.";
    "max.connections.per.ip", Int, Some("2147483647"), ValidValues::AtLeast(0), Medium, ClusterWide, Implemented,
        "Maximum number of open connections from one IP address. The broker closes any further \
         connections from that address.";
    "max.connections.per.ip.overrides", String, Some(""), ValidValues::Any, Medium, ClusterWide, Implemented,
        "Exceptions to max.connections.per.ip, as ADDRESS:COUNT, separated by commas. ADDRESS must be an \
         IP address, not a host name.";
    "max.incremental.fetch.session.cache.slots", Int, Some("1000"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Implemented,
        "Maximum number of fetch sessions that the broker caches. With a session, a consumer does not \
         have to list all its partitions in every request. Raise this value if the broker has more \
         consumers than sessions. 0 turns sessions off.";
    "max.request.partition.size.limit", Int, Some("2000"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Maximum number of partitions in one DescribeTopicPartitions response. Clients send further \
         requests for the remaining partitions.";
    "metric.reporters", List, Some(""), ValidValues::Any, Low, ClusterWide, Accepted,
        "Java plug-ins that export Kafka's metrics. For Highwater's metrics, see \
         highwater.admin.listener.";
    "metrics.num.samples", Int, Some("2"), ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Number of time windows over which Kafka averages its metrics.";
    "metrics.recording.level", String, Some("INFO"), ValidValues::Any, Low, ReadOnly, Accepted,
        "How much detail Kafka's metrics have: INFO, DEBUG or TRACE.";
    "metrics.sample.window.ms", Long, Some("30000"), ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Milliseconds in one time window of Kafka's metrics.";
    "num.io.threads", Int, Some("8"), ValidValues::AtLeast(1), High, ClusterWide, Accepted,
        "Number of threads with which Kafka carries out requests. Highwater uses one thread per processor \
         core.";
    "num.network.threads", Int, Some("3"), ValidValues::AtLeast(1), High, ClusterWide, Accepted,
        "Number of threads with which each of Kafka's listeners reads requests and sends responses. \
         Highwater uses one thread per processor core, shared by all of its work.";
    "num.partitions", Int, Some("1"), ValidValues::AtLeast(1), Medium, ReadOnly, Implemented,
        "Default number of partitions of new topics.";
    "producer.purgatory.purge.interval.requests", Int, Some("1000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Number of produce requests after which Kafka cleans up its list of delayed requests.";
    "queued.max.request.bytes", Long, Some("268435456"), ValidValues::Any, Medium, ReadOnly, Implemented,
        "Maximum total bytes of memory for incoming requests that are larger than 128 KiB. At the limit, \
         further large requests wait until memory is free. Smaller requests do not count toward the limit. \
         -1 sets no limit.";
    "queued.max.requests", Int, Some("500"), ValidValues::AtLeast(1), High, ReadOnly, Accepted,
        "Number of waiting requests at which Kafka stops reading requests.";
    "quota.window.num", Int, Some("11"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Number of time windows over which the broker measures the quota usage of clients. With more \
         windows, a short burst is throttled less.";
    "quota.window.size.seconds", Int, Some("1"), ValidValues::AtLeast(1), Low, ReadOnly, Implemented,
        "Length in seconds of each time window over which the broker measures the quota usage of clients.";
    "request.timeout.ms", Int, Some("30000"), ValidValues::Any, High, ReadOnly, Implemented,
        "Milliseconds for which the broker tries to forward a client's request to the controller. After \
         this time, the client receives an error.";
    "server.max.startup.time.ms", Long, Some("9223372036854775807"),
        ValidValues::AtLeast(0), Medium, ReadOnly, Accepted,
        "Milliseconds that a Kafka broker may take to start.";
    "socket.connection.setup.timeout.max.ms", Long, Some("30000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Upper limit, in milliseconds, for socket.connection.setup.timeout.ms. Kafka increases that \
         timeout after failed connection attempts.";
    "socket.connection.setup.timeout.ms", Long, Some("10000"), ValidValues::Any, Medium, ReadOnly, Accepted,
        "Milliseconds for which Kafka waits for a new connection to another node.";
    "socket.listen.backlog.size", Int, Some("50"), ValidValues::AtLeast(1), Medium, ReadOnly, Accepted,
        "Number of connections that the operating system holds until Kafka accepts them.";
    "socket.receive.buffer.bytes", Int, Some("1048576"), ValidValues::Any, High, ReadOnly, Implemented,
        "Size in bytes of the receive buffer of each client connection; -1 leaves the size to the \
         operating system. A larger buffer helps producers on high-latency connections.";
    "socket.request.max.bytes", Int, Some("104857600"), ValidValues::AtLeast(1), High, ReadOnly, Implemented,
        "Size in bytes of the largest request that the broker reads. If a client sends a larger request, \
         the broker closes the connection.";
    "socket.send.buffer.bytes", Int, Some("262144"), ValidValues::Any, High, ReadOnly, Implemented,
        "Size in bytes of the send buffer of each client connection; -1 leaves the size to the operating \
         system. A larger buffer helps consumers on high-latency connections.";
    "telemetry.max.bytes", Int, Some("1048576"), ValidValues::AtLeast(1), Low, ReadOnly, Accepted,
        "Bytes of metrics that a client may push to Kafka in one request.";
    "unstable.api.versions.enable", Boolean, Some("false"), ValidValues::Any, High, ReadOnly, Refused,
        "Whether clients may use Kafka API versions that are still in development. Highwater has no such \
         versions.";
    "unstable.feature.versions.enable", Boolean, Some("false"), ValidValues::Any, High, ReadOnly, Refused,
        "Whether the cluster may use feature levels that are still in development. Highwater has no such \
         levels.";
}
