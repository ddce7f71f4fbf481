//! Whether a node's instances are still its own.
//!
//! Others answer 404 for an instance, or give its name away, only while its node is fenced. They remember when they last did.
//! A fenced node has no lease. So a node serves its instances only under a lease, and after each break in it first asks the
//! others, and ends the instances that they have written off.

use super::entrance::{SURVEY_MAX, ask, is_present, other_brokers};
use super::messages::{Answer, InstanceId, Question};
use super::{BACKOFF, unavailable};
use crate::records::Gateway;
use highwater_broker::peers::calls::PeerCallError;
use highwater_client::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_rest::RestApiError;
use highwater_rest::instances::fencing::{LeaseStatus, is_newer_than_loss};
use std::sync::Weak;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// How long a request waits for the tenure.
const WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Tenure {
    /// When it was last known to hold.
    confirmed_at: Mutex<Option<Instant>>,
    /// When this node last acted as if that one had no instances.
    written_off: Mutex<SortedMap<BrokerId, Instant>>,
}

pub(super) fn holds(gateway: &Gateway) -> bool {
    let confirmed_at = *gateway.instances.tenure.confirmed_at.lock();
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
    while !holds(gateway) {
        if Instant::now() >= deadline {
            return Err(no_lease_error(gateway));
        }
        sleep(BACKOFF).await;
    }
    Ok(())
}

/// Gives up the instances of nodes that have not answered. Fails unless all of them are fenced.
pub(super) fn write_off(gateway: &Gateway, silent: &[BrokerId]) -> Result<(), RestApiError> {
    let mut written_off = gateway.instances.tenure.written_off.lock();
    if let Some(node) = silent.iter().find(|node| is_present(gateway, **node)) {
        return Err(unavailable(format!("Node {node} may have this consumer instance, and does not answer")));
    }
    written_off.extend(silent.iter().map(|node| (*node, Instant::now())));
    Ok(())
}

/// The answer to [`Question::WrittenOff`].
pub(super) fn answer(gateway: &Gateway, asker: BrokerId) -> Answer {
    let written_off = gateway.instances.tenure.written_off.lock();
    if !is_present(gateway, asker) {
        // This node could still write it off after the answer.
        return unavailable("The asking node is fenced").into();
    }
    written_off
        .get(&asker)
        .map_or(Answer::Absent, |at| Answer::WrittenOff { ago_ms: at.elapsed().as_millis() as u64 })
}

pub(super) async fn watch(gateway: Weak<Gateway>) {
    loop {
        sleep(WATCH_INTERVAL).await;
        // The gateway may not be complete yet. This task ends with its runtime.
        let Some(gateway) = gateway.upgrade() else { continue };
        let now = Instant::now();
        let is_confirmed =
            holds(&gateway) || (gateway.node.membership().has_lease() && end_written_off(&gateway).await);
        *gateway.instances.tenure.confirmed_at.lock() = is_confirmed.then_some(now);
    }
}

/// Returns whether all nodes that count have answered.
async fn end_written_off(gateway: &Gateway) -> bool {
    let residents = &gateway.instances.residents;
    if residents.lock().is_empty() {
        return true;
    }
    let question = Question::WrittenOff.encode(&InstanceId::default(), &[]);
    for node in other_brokers(gateway) {
        match ask(gateway, node, question.clone(), SURVEY_MAX).await {
            Ok((Answer::WrittenOff { ago_ms }, ..)) => {
                residents.lock().retain(|_, resident| {
                    is_newer_than_loss(resident.reserved_at.elapsed(), Duration::from_millis(ago_ms))
                });
            }
            Ok((Answer::Absent, ..)) | Err(PeerCallError::NotServed) => {}
            _ if is_present(gateway, node) => return false,
            _ => {}
        }
    }
    true
}
