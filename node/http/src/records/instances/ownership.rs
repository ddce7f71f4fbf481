//! Tracks whether a node still owns its instances.
//!
//! Other nodes declare a node's instances lost when they return 404 or reuse a name without its reply. They do so
//! only while that node is fenced, and record the time. A fenced node has no lease. A node therefore serves its
//! instances only under a lease. After each interruption, it first queries the others, and ends the instances that
//! they have declared lost.

use super::messages::{InstanceId, PeerReply, PeerRequest};
use super::routing::{LOOKUP_TIMEOUT, call_node, is_serving, other_brokers};
use super::{BACKOFF, unavailable};
use crate::records::Gateway;
use highwater_broker::peers::calls::PeerCallError;
use highwater_client::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_rest::RestApiError;
use highwater_rest::instances::fencing::{LeaseStatus, is_newer_than_loss};
use parking_lot::Mutex;
use std::sync::Weak;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// How long a request waits for the ownership to be confirmed.
const WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// The time at which the node last confirmed its ownership.
    confirmed_at: Mutex<Option<Instant>>,
    /// The time at which this node last declared each other node's instances lost.
    declared_lost: Mutex<SortedMap<BrokerId, Instant>>,
}

pub(super) fn is_confirmed(gateway: &Gateway) -> bool {
    let confirmed_at = *gateway.instances.ownership.confirmed_at.lock();
    let confirmation_age = confirmed_at.map(|time| time.elapsed());
    LeaseStatus { has_lease: gateway.node.membership().has_lease(), confirmation_age }.is_uninterrupted()
}

pub(super) fn no_lease_error(gateway: &Gateway) -> RestApiError {
    let node = gateway.node.id();
    unavailable(format!(
        "Node {node} serves no consumer instance until it is in contact with its cluster again"
    ))
}

pub(super) async fn require(gateway: &Gateway) -> Result<(), RestApiError> {
    let deadline = Instant::now() + WAIT_MAX;
    while !is_confirmed(gateway) {
        if Instant::now() >= deadline {
            return Err(no_lease_error(gateway));
        }
        sleep(BACKOFF).await;
    }
    Ok(())
}

/// Declares the instances of unresponsive nodes lost. Fails unless all those nodes are fenced.
pub(super) fn declare_lost(gateway: &Gateway, unresponsive: &[BrokerId]) -> Result<(), RestApiError> {
    let mut declared_lost = gateway.instances.ownership.declared_lost.lock();
    if let Some(node) = unresponsive.iter().find(|node| is_serving(gateway, **node)) {
        return Err(unavailable(format!(
            "Node {node} may have this consumer instance, and does not respond"
        )));
    }
    declared_lost.extend(unresponsive.iter().map(|node| (*node, Instant::now())));
    Ok(())
}

/// Returns the reply to [`PeerRequest::DeclaredLost`].
pub(super) fn last_loss(gateway: &Gateway, caller: BrokerId) -> PeerReply {
    let declared_lost = gateway.instances.ownership.declared_lost.lock();
    if !is_serving(gateway, caller) {
        // This node could still declare the caller's instances lost after this reply.
        return unavailable("The calling node is fenced").into();
    }
    declared_lost
        .get(&caller)
        .map_or(PeerReply::Absent, |at| PeerReply::DeclaredLost { ago_ms: at.elapsed().as_millis() as u64 })
}

pub(super) async fn watch(gateway: Weak<Gateway>) {
    loop {
        sleep(WATCH_INTERVAL).await;
        // The gateway may not be complete yet. This task ends with its runtime.
        let Some(gateway) = gateway.upgrade() else { continue };
        let now = Instant::now();
        let is_confirmed = is_confirmed(&gateway)
            || (gateway.node.membership().has_lease() && end_lost_instances(&gateway).await);
        *gateway.instances.ownership.confirmed_at.lock() = is_confirmed.then_some(now);
    }
}

/// Ends the instances that other nodes have declared lost. Returns whether all unfenced nodes have replied.
async fn end_lost_instances(gateway: &Gateway) -> bool {
    let entries = &gateway.instances.entries;
    if entries.lock().is_empty() {
        return true;
    }
    let peer_request = PeerRequest::DeclaredLost.encode(&InstanceId::default(), &[]);
    for node in other_brokers(gateway) {
        match call_node(gateway, node, peer_request.clone(), LOOKUP_TIMEOUT).await {
            Ok((PeerReply::DeclaredLost { ago_ms }, ..)) => {
                entries.lock().retain(|_, entry| {
                    is_newer_than_loss(entry.reserved_at.elapsed(), Duration::from_millis(ago_ms))
                });
            }
            Ok((PeerReply::Absent, ..)) | Err(PeerCallError::NotServed) => {}
            _ if is_serving(gateway, node) => return false,
            _ => {}
        }
    }
    true
}
