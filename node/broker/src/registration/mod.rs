//! Broker registration with the active controller: liveness, eligibility for leadership, and the changes that
//! leaders request.
//!
//! The module has two cells (state machines, each behind its own lock):
//!
//! - [`BrokerMembership`] is the broker's side. It drives the machine in `core::registration`, which sends
//!   requests to the current active controller.
//! - [`BrokerRegistrar`] is the controller's side. It plans each request with the
//!   [controller](crate::controller), replies to it, and fences brokers whose heartbeats have stopped.
//!
//! Both run on the control runtime. A node sends itself the same frames as it sends to other nodes.
//! `core::metadata::peer` defines the messages.
//!
//! The only node of a cluster needs no messages: it registers itself by writing to the metadata log at startup,
//! and both cells stay idle until another broker registers.

mod generation;
pub mod healing;
mod membership;
pub mod producer_ids;
mod registrar;
mod removed_files;
mod report;

pub(crate) use membership::persist_broker_epoch;
pub use membership::{BrokerMembership, MembershipSetup};
pub(crate) use registrar::BrokerRegistrar;
pub use registrar::{rebalance_interval, session_limits};

use highwater_core::ids::BrokerId;
use highwater_core::metadata::MetadataImage;

/// Whether the metadata contain no broker other than `node`.
pub(crate) fn is_only_broker(image: &MetadataImage, node: BrokerId) -> bool {
    image.brokers().all(|(id, _)| id == node)
}
