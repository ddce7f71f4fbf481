//! Client quotas (KIP-13, KIP-55, KIP-124, KIP-599, KIP-612): rate limits for users, client ids and IP
//! addresses, and the throttle times that enforce them.
//!
//! [`QuotaTable`] resolves the limit that applies to a client. [`QuotaTracker`] measures usage and computes
//! throttle times. The broker's request handling supplies the sizes and handler times, and mutes the connection
//! for the throttle time. [`ReplicationQuota`] is not a client quota: it throttles replicas that are catching
//! up (KIP-73).

mod rate;
mod replication;
mod table;
mod tracker;

pub use rate::WindowedRate;
pub use replication::ReplicationQuota;
pub use table::{QuotaLimit, QuotaScope, QuotaTable};
pub use tracker::{QuotaClient, QuotaTracker};

/// The resource that a client quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaKind {
    /// `producer_byte_rate`: produced bytes per second.
    Produce,
    /// `consumer_byte_rate`: fetched bytes per second.
    Fetch,
    /// `request_percentage`: request handler time, in percent of one thread.
    Request,
    /// `controller_mutation_rate`: partitions created or deleted per second.
    ControllerMutation,
    /// `connection_creation_rate`: new connections per second from one IP address.
    ConnectionCreation,
}

impl QuotaKind {
    /// Parses a quota key such as `producer_byte_rate`. Returns `None` for an unknown key.
    pub fn from_key(key: &str) -> Option<Self> {
        Some(match key {
            "producer_byte_rate" => Self::Produce,
            "consumer_byte_rate" => Self::Fetch,
            "request_percentage" => Self::Request,
            "controller_mutation_rate" => Self::ControllerMutation,
            "connection_creation_rate" => Self::ConnectionCreation,
            _ => return None,
        })
    }

    /// Returns the key that names this quota in Kafka requests and in metadata records.
    pub const fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::ControllerMutation => "controller_mutation_rate",
            Self::ConnectionCreation => "connection_creation_rate",
        }
    }
}
