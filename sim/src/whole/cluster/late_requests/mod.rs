//! Injects requests that a node forwards to the active controller or the schema registry's leader, and that the
//! network delays beyond their timeout, or whose reply it loses.
//!
//! A dedicated client performs each fault as one *round* on a resource of its own: it arms the fault, sends a
//! change, reacts to the response as an operator would, and checks the final state.
//!
//! - O96: a node responds to a forwarded request by its timeout, and reports no timeout earlier. The request
//!   never overwrites a later change that the same node has acknowledged. The registry applies a deletion at most
//!   once.
//! - O97: a request whose timeout was reported does not overwrite a later change that another node has
//!   acknowledged.

mod admin;
mod registry;
mod round;

use super::SimCluster;
use crate::shared::rng::Rng;
use crate::shared::scenario::{
    FollowUpNode, ForwardedChange, LateRequestFault, LateRequestFaultKind, RequestCopy,
};
use crate::whole::client::{SimClient, SimWorld};
use crate::whole::client_host::ClientHost;
use crate::whole::workload::{RunningWorkload, acl_clients, schemas};
use parking_lot::Mutex;
use round::{Round, RoundOrigin};
use std::collections::VecDeque;
use std::sync::Arc;

/// The node settings of a scenario that schedules late requests. They enable ACLs and the schema registry, and
/// give requests without a timeout of their own the timeout `admin::TIMEOUT`.
pub(super) const SCRIPTED_CONFIG: [(&str, &str); 4] =
    [("request.timeout.ms", "400"), acl_clients::CONFIG[0], acl_clients::CONFIG[1], schemas::CONFIG[0]];

/// The probability, in permille, that a run has random late requests.
const RUNS_PERMILLE: u32 = 350;

/// The number of attempts at a scripted round. Random connection resets may interrupt an attempt.
const ATTEMPTS_MAX: usize = 10;

const RANDOM_KINDS: [LateRequestFaultKind; 5] = [
    LateRequestFaultKind::DelayForwarded,
    LateRequestFaultKind::DelayForwarded,
    LateRequestFaultKind::DelayAndReset,
    LateRequestFaultKind::DelayReply,
    LateRequestFaultKind::LoseReply,
];

const RANDOM_CHANGES: [ForwardedChange; 7] = [
    ForwardedChange::CreateTopic,
    ForwardedChange::DeleteTopic,
    ForwardedChange::SetConfig,
    ForwardedChange::CreateAcl,
    ForwardedChange::DeleteSchema,
    ForwardedChange::DeleteSchema,
    ForwardedChange::DeleteSchema,
];

/// The faults that are due and unfinished, oldest first. The client performs the first one.
type DueFaults = Arc<Mutex<VecDeque<LateRequestFault>>>;

/// Schedules the late requests of one run, and hands them to the client that performs them.
#[derive(Debug)]
pub(super) struct LateRequestInjector {
    rng: Rng,
    origin: RoundOrigin,
    /// The scripted faults that are not due yet.
    planned: Vec<LateRequestFault>,
    /// The earliest time of the next random fault, in milliseconds since fault injection began.
    next_random_ms: u64,
    due: DueFaults,
}

impl LateRequestInjector {
    pub(super) fn scripted(rng: Rng, faults: &[LateRequestFault]) -> Self {
        let planned = faults.to_vec();
        Self { rng, origin: RoundOrigin::Scripted, planned, next_random_ms: 0, due: Arc::default() }
    }

    /// Creates an injector of random faults, or returns `None` if the seed draws none.
    pub(super) fn random(mut rng: Rng) -> Option<Self> {
        rng.happens(RUNS_PERMILLE).then(|| Self { origin: RoundOrigin::Random, ..Self::scripted(rng, &[]) })
    }

    /// Starts the client that performs the faults, unless the scenario schedules none.
    pub(super) fn start_client(
        &mut self,
        world: &Arc<SimWorld>,
        clients: &ClientHost,
        workload: &mut RunningWorkload,
    ) {
        if self.origin == RoundOrigin::Random || !self.planned.is_empty() {
            let client = SimClient::new(world, self.rng.fork(), "delayed");
            workload.tasks.push(clients.spawn(run_client(client, self.origin, self.due.clone())));
        }
    }

    pub(super) fn inject_planned(&mut self, now_ms: u64) {
        self.due.lock().extend(self.planned.extract_if(.., |fault| fault.at_ms <= now_ms));
    }

    pub(super) fn inject_random(&mut self, cluster: &SimCluster, now_ms: u64) {
        if self.origin == RoundOrigin::Scripted || now_ms < self.next_random_ms || cluster.len() < 2 {
            return;
        }
        self.next_random_ms = now_ms + self.rng.within(100, 1000);
        let active = cluster.active_machines();
        let mut due = self.due.lock();
        if due.is_empty() && !active.is_empty() {
            let change = *self.rng.pick(&RANDOM_CHANGES);
            // A node that stops reports the unknown outcome of a registry request at once, which O97 would reject.
            let is_overtaken = change != ForwardedChange::DeleteSchema && self.rng.happens(500);
            due.push_back(LateRequestFault {
                at_ms: now_ms,
                kind: *self.rng.pick(&RANDOM_KINDS),
                node: *self.rng.pick(&active) + 1,
                change,
                copy: if self.rng.happens(200) { RequestCopy::First } else { RequestCopy::Second },
                follow_up: if is_overtaken { FollowUpNode::Receiver } else { FollowUpNode::Forwarder },
            });
        }
    }
}

/// Performs the due faults until the run stops. It completes a scenario's faults even after that, and reports L8
/// if it cannot, so that the scenario cannot pass without them.
async fn run_client(mut client: SimClient, origin: RoundOrigin, due: DueFaults) {
    let world = client.world.clone();
    let mut names = (1..).map(|number| format!("late-{number}"));
    while world.history().violation.is_none() {
        let next = due.lock().front().copied();
        let Some(fault) = next else {
            if world.is_stopping() {
                return;
            }
            client.sleep_between(20, 20).await;
            continue;
        };
        let attempts = match origin {
            RoundOrigin::Scripted => ATTEMPTS_MAX,
            RoundOrigin::Random => usize::from(!world.have_faults_ended()),
        };
        let mut is_complete = false;
        for name in names.by_ref().take(attempts) {
            let round =
                Round::new(SimClient::new(&world, client.rng.fork(), &*client.name), name, fault, origin);
            is_complete = Box::pin(round.run()).await.is_some();
            if is_complete || world.history().violation.is_some() {
                break;
            }
            client.back_off().await;
        }
        if origin == RoundOrigin::Scripted && !is_complete {
            world
                .history()
                .report_violation("L8", format_args!("every attempt at {fault:?} was interrupted"));
        }
        due.lock().pop_front();
    }
}
