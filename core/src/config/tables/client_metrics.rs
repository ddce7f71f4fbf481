//! Definitions of Apache Kafka 4.4's settings for client metrics subscriptions (KIP-714).

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of all settings of a client metrics subscription.
    CLIENT_METRICS:

    "interval.ms", Int, Some("300000"), ValidValues::Between(100, 3_600_000), Medium, ClusterWide, Accepted,
        "Interval, in milliseconds, at which clients should send their metrics. Highwater stores this \
         value, but does not request metrics from clients.";
    "match", List, Some(""), ValidValues::ClientMatch, Medium, ClusterWide, Accepted,
        "Selects the clients that this metrics subscription applies to. Each entry has the form \
         PARAMETER=PATTERN, where PATTERN is a regular expression, as in client_id=rider-.*. An empty list \
         matches all clients.";
    "metrics", List, Some(""), ValidValues::Any, Medium, ClusterWide, Accepted,
        "Names or name prefixes of the metrics that clients should send, separated by commas. '*' selects \
         all metrics.";
}
