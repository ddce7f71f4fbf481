//! Definitions of Apache Kafka 4.4's settings for client metrics subscriptions (KIP-714).

use crate::config::definition::{ValidValues, definitions};

definitions! {
    /// The definitions of all settings of a client metrics subscription.
    CLIENT_METRICS:

    "interval.ms", Int, Some("300000"), ValidValues::Between(100, 3_600_000), Medium, ClusterWide, Accepted,
        "Milliseconds after which a client sends its metrics again. The broker stores the subscription, \
         but does not request metrics from clients.";
    "match", List, Some(""), ValidValues::ClientMatch, Medium, ClusterWide, Accepted,
        "Clients that the subscription is for, as PARAMETER=PATTERN with a regular expression, for \
         example client_id=rider-.*. An empty list matches all clients.";
    "metrics", List, Some(""), ValidValues::Any, Medium, ClusterWide, Accepted,
        "Names of the metrics that clients send, or their prefixes, separated by commas. '*' selects all \
         metrics.";
}
