//! A property test of the controller in a multi-broker cluster. It applies random sequences of broker, ISR and
//! administrative events to a [`ClusterHarness`], and checks the partition's invariants after each event.

use super::*;

/// One random event of the property test. `Fence`, `Isr` and `Reassign` hold a bit set of brokers 1 to 4.
#[derive(Clone, Debug)]
enum ClusterEvent {
    Fence(u8),
    Heartbeat(i32),
    Stop(i32),
    Register(i32, u8),
    Isr(u8),
    ResendProposal(usize),
    Elect(i8),
    Reassign(u8),
    CancelReassignment,
    Drain(i32, bool),
    MinIsr(u8),
}

fn event() -> impl Strategy<Value = ClusterEvent> {
    let id = 1i32..=4;
    prop_oneof![
        2 => (0u8..16).prop_map(ClusterEvent::Fence),
        5 => id.clone().prop_map(ClusterEvent::Heartbeat),
        1 => id.clone().prop_map(ClusterEvent::Stop),
        3 => (id.clone(), 0u8..3).prop_map(|(id, shutdown)| ClusterEvent::Register(id, shutdown)),
        5 => (0u8..16).prop_map(ClusterEvent::Isr),
        2 => (0usize..8).prop_map(ClusterEvent::ResendProposal),
        1 => (0i8..2).prop_map(ClusterEvent::Elect),
        2 => (1u8..16).prop_map(ClusterEvent::Reassign),
        1 => Just(ClusterEvent::CancelReassignment),
        1 => (id, any::<bool>()).prop_map(|(id, is_drained)| ClusterEvent::Drain(id, is_drained)),
        1 => (1u8..4).prop_map(ClusterEvent::MinIsr),
    ]
}

fn members(bits: u8) -> Vec<i32> {
    (1..=4).filter(|id| bits & (1 << (id - 1)) != 0).collect()
}

/// Checks the test partition after an event, given the metadata image from `before` it:
///
/// - The ISR contains only active replicas and does not overlap the ELR (O9).
/// - The ELR is empty unless the ISR is below its minimum size.
/// - The leader is in the ISR, so it is not fenced (O38), and a non-empty ISR has a leader.
/// - Broker, leader and partition epochs never decrease. A new leader increases the leader epoch, and any
///   change increases the partition epoch.
fn check_invariants(cluster: &ClusterHarness, before: &MetadataImage) -> Result<(), TestCaseError> {
    let image = cluster.harness.image();
    let state = cluster.state();
    let is_active =
        |id: &BrokerId| image.broker(*id).is_some_and(|broker| broker.state == BrokerState::Active);
    prop_assert!(state.isr.iter().all(|id| state.replicas.contains(id) && is_active(id)), "{:?}", state);
    prop_assert!(state.elr.iter().all(|id| state.replicas.contains(id) && !state.isr.contains(id)));
    let resource = ConfigResource::Topic(TOPIC_ID);
    let isr_min = image.config(&resource).get("min.insync.replicas").map_or(2, |v| v.parse().unwrap_or(2));
    prop_assert!(state.isr.len() < isr_min.min(state.replicas.len()) || state.elr.is_empty(), "{:?}", state);
    prop_assert!(state.leader.is_none_or(|leader| state.isr.contains(&leader)));
    prop_assert!(state.leader.is_some() || state.isr.is_empty(), "a member of the ISR leads: {:?}", state);
    for (id, broker) in before.brokers() {
        let current = image.broker(id).map_or(BrokerEpoch(-1), |current| current.epoch);
        prop_assert!(current >= broker.epoch, "the epoch of a broker decreased");
    }
    let id = TopicPartition { topic_id: TOPIC_ID, partition: PartitionIndex(0) };
    let previous = before.partition(id).expect("the partition exists from the start");
    prop_assert!(
        state.partition_epoch >= previous.partition_epoch && state.leader_epoch >= previous.leader_epoch
    );
    prop_assert!(state.leader == previous.leader || state.leader_epoch > previous.leader_epoch);
    prop_assert!(state == *previous || state.partition_epoch > previous.partition_epoch);
    Ok(())
}

#[cfg(not(sim))]
proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]
    #[test]
    fn isr_members_are_always_active_and_epochs_never_decrease(
        events in prop::collection::vec(event(), 1..80),
    ) {
        let mut cluster = ClusterHarness::with_topic();
        let mut sent_proposals: Vec<(i32, AlterPartition)> = Vec::new();
        let mut incarnation_number = 1;
        for event in events {
            let before = cluster.harness.image().clone();
            let leader = cluster.state().leader.map(|leader| leader.0);
            let mut crashed = None;
            match event {
                ClusterEvent::Fence(bits) => cluster.fence(&members(bits)),
                ClusterEvent::Heartbeat(id) => drop(cluster.send_heartbeat(id)),
                ClusterEvent::Stop(id) => cluster.request_shutdown(id),
                ClusterEvent::Register(id, shutdown) => {
                    incarnation_number += 1;
                    let shutdown = [PreviousShutdown::Clean, PreviousShutdown::Unclean, PreviousShutdown::Wiped][usize::from(shutdown)];
                    crashed = Some((BrokerId(id), shutdown)).filter(|(_, shutdown)| *shutdown != PreviousShutdown::Clean);
                    cluster.register(id, incarnation_number, shutdown, false).expect("the previous incarnation is not alive");
                }
                ClusterEvent::Isr(bits) => {
                    let Some(leader) = leader else { continue };
                    let item = cluster.isr_proposal(&members(bits));
                    sent_proposals.push((leader, item.clone()));
                    let _ = cluster.alter_isr(leader, item);
                }
                ClusterEvent::ResendProposal(back) => {
                    let Some((sender, item)) = sent_proposals.iter().rev().nth(back).cloned() else { continue };
                    let is_current = item.partition_epoch == cluster.state().partition_epoch;
                    prop_assert!(cluster.alter_isr(sender, item).is_err() || is_current);
                }
                ClusterEvent::Elect(kind) => drop(cluster.elect(kind)),
                ClusterEvent::Reassign(bits) => drop(cluster.reassign(Some(&members(bits)))),
                ClusterEvent::CancelReassignment => drop(cluster.reassign(None)),
                ClusterEvent::Drain(id, is_drained) => {
                    let value = is_drained.to_string();
                    cluster.harness.alter(BROKER, &id.to_string(), &[("highwater.broker.drained", 0, Some(&value))]);
                }
                ClusterEvent::MinIsr(min) => {
                    let value = min.to_string();
                    cluster.harness.alter(TOPIC, "t", &[("min.insync.replicas", 0, Some(&value))]);
                }
            }
            check_invariants(&cluster, &before)?;
            if let Some((id, shutdown)) = crashed {
                let state = cluster.state();
                let candidates = state.isr.len() + state.elr.len();
                let is_candidate = state.isr.contains(&id) || state.elr.contains(&id);
                prop_assert!(!is_candidate || (candidates == 1 && shutdown == PreviousShutdown::Unclean), "{:?} {:?}", id, state);
            }
        }
    }
}
