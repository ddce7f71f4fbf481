//! Builds the responses to read-only metadata requests, such as Metadata and DescribeConfigs. Any broker can
//! serve them from its committed metadata image.

mod cluster;
mod configs;
mod quotas;
mod topics;

use super::image::MetadataImage;
use super::records::Endpoint;
use crate::config::ConfigMap;
use crate::ids::BrokerId;

pub use cluster::describe_cluster;
pub use configs::{describe_configs, list_config_resources};
pub use quotas::describe_client_quotas;
pub use topics::{MetadataLookup, describe_metadata, describe_partitions_page};

/// The context of a read-only metadata request: the broker that serves it and the listener on which it arrived.
#[derive(Clone, Copy, Debug)]
pub struct DescribeContext<'a> {
    /// The listener of the client's connection. Responses contain only the broker endpoints of this listener.
    pub listener: &'a str,
    /// The broker that serves the request.
    pub node: BrokerId,
    /// The serving broker's static settings, from its configuration file, environment and command line.
    pub static_config: &'a ConfigMap,
    /// The broker id that responses report as the controller, so that clients know where to send requests that
    /// change metadata. If the active controller is not a broker, this is the serving broker, which forwards
    /// those requests. `None` if the serving broker knows of no active controller.
    pub controller: Option<BrokerId>,
}

/// The bit set of authorized operations on a topic when no ACLs apply (KIP-430): READ, WRITE, CREATE, DELETE,
/// ALTER, DESCRIBE, DESCRIBE_CONFIGS and ALTER_CONFIGS.
pub(crate) const TOPIC_OPERATIONS: i32 =
    1 << 3 | 1 << 4 | 1 << 5 | 1 << 6 | 1 << 7 | 1 << 8 | 1 << 10 | 1 << 11;

/// The bit set of authorized operations on the cluster when no ACLs apply (KIP-430): CREATE, ALTER, DESCRIBE,
/// CLUSTER_ACTION, DESCRIBE_CONFIGS, ALTER_CONFIGS and IDEMPOTENT_WRITE.
const CLUSTER_OPERATIONS: i32 = 1 << 5 | 1 << 7 | 1 << 8 | 1 << 9 | 1 << 10 | 1 << 11 | 1 << 12;

/// Returns the endpoint of broker `id` on the client's listener, or `None` if the broker is not active or lacks
/// that listener.
fn endpoint<'a>(
    image: &'a MetadataImage,
    context: DescribeContext<'_>,
    id: BrokerId,
) -> Option<&'a Endpoint> {
    image.broker(id).filter(|registration| registration.is_active())?.endpoint(context.listener)
}
