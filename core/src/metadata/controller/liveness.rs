//! Plans the changes of broker states and partitions that follow from heartbeats and expired sessions.
//! [`BrokerState`] lists the transitions.
//!
//! An unfenced broker can take over its leaderless partitions. A broker that is fenced or shuts down leaves
//! every ISR, and other replicas take over its partitions. Each transition is one batch of records, so that no
//! node sees a fenced broker without the leaders that replace it.

use super::brokers::is_leader_or_eligible;
use super::changes::BrokerAvailability;
use super::{Controller, Plan, PlanContext};
use crate::guard;
use crate::ids::{BrokerEpoch, BrokerId};
use crate::metadata::peer::{BrokerHeartbeat, BrokerRejection, HeartbeatReply};
use crate::metadata::records::{BrokerState, Record};

impl Controller {
    /// Plans the state change, if any, that follows from a broker's heartbeat: unfences a fenced broker that
    /// has caught up and is ready to serve, or starts the controlled shutdown that an active broker requests.
    /// `can_stop` in the reply means only that the broker requested a shutdown and leads no partition; the
    /// caller must also check that the other brokers know the new leaders.
    pub fn plan_heartbeat(
        &self,
        context: PlanContext<'_>,
        id: BrokerId,
        heartbeat: &BrokerHeartbeat,
    ) -> Plan<Result<HeartbeatReply, BrokerRejection>> {
        if let Err(reason) = self.check_epoch(id, heartbeat.broker_epoch) {
            return Plan { records: Vec::new(), response: Err(reason) };
        }
        let epoch = heartbeat.broker_epoch;
        let state = self.latest.broker(id).map_or(BrokerState::Fenced, |registration| registration.state);
        // Unfencing grants the broker a lease, a period in which it may act as leader, so it must already know
        // that other brokers lead its former partitions.
        let fenced_at = self.fenced_at.get(&id).copied().unwrap_or(self.replayed_from);
        let is_caught_up = guard!(UnfenceCaughtUp, heartbeat.metadata_offset.0 >= epoch.0.max(fenced_at.0));
        let next = match state {
            // A broker requests fencing only before it is first unfenced. If it is already active, such a
            // heartbeat is stale, and obeying it would fence a broker that may still act as leader (O48: a
            // fenced broker holds no lease).
            BrokerState::Active if heartbeat.wants_shutdown => BrokerState::Stopping,
            BrokerState::Fenced if is_caught_up && !heartbeat.wants_fence && !heartbeat.wants_shutdown => {
                BrokerState::Active
            }
            same => same,
        };
        let records =
            if next == state { Vec::new() } else { self.plan_state_change(context, id, epoch, next) };
        let reply = HeartbeatReply {
            is_caught_up,
            is_fenced: next == BrokerState::Fenced,
            can_stop: heartbeat.wants_shutdown && next != BrokerState::Active,
        };
        Plan { records, response: Ok(reply) }
    }

    /// Plans to fence the brokers whose sessions have expired. Replies with those that were not already fenced.
    pub fn plan_fence_brokers(&self, context: PlanContext<'_>, expired: &[BrokerId]) -> Plan<Vec<BrokerId>> {
        let mut fenced = Vec::new();
        let mut records = Vec::new();
        for id in expired {
            let Some(registration) = self.latest.broker(*id) else { continue };
            if registration.state != BrokerState::Fenced {
                fenced.push(*id);
                let (id, epoch) = (*id, registration.epoch);
                records.push(Record::BrokerChange { id, epoch, state: BrokerState::Fenced });
            }
        }
        records.extend(self.remove_from_partitions(context, &fenced));
        Plan { records, response: fenced }
    }

    /// Returns the record of a broker's new state, followed by the resulting partition changes.
    fn plan_state_change(
        &self,
        context: PlanContext<'_>,
        id: BrokerId,
        epoch: BrokerEpoch,
        state: BrokerState,
    ) -> Vec<Record> {
        let mut records = vec![Record::BrokerChange { id, epoch, state }];
        records.extend(match state {
            BrokerState::Active => self.change_partitions(
                context,
                &BrokerAvailability::with(&self.latest, id),
                |state| state.leader.is_none() && state.replicas.contains(&id),
                |change| change,
            ),
            BrokerState::Fenced | BrokerState::Stopping => self.remove_from_partitions(context, &[id]),
        });
        records
    }

    /// Returns the records that remove the `deactivated` brokers from every ISR and elect new leaders for their
    /// partitions.
    fn remove_from_partitions(&self, context: PlanContext<'_>, deactivated: &[BrokerId]) -> Vec<Record> {
        self.change_partitions(
            context,
            &BrokerAvailability::without(&self.latest, deactivated),
            |state| deactivated.iter().any(|id| is_leader_or_eligible(state, *id)),
            |change| change.without_inactive(),
        )
    }
}
