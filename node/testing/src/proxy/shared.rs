//! The state that a cluster's proxies and its [`World`](crate::World) share.

use super::consumers::{ConsumerTracker, MemberKey};
use super::outage::OutageGate;
use super::start_offsets::ListedEnds;
use crate::Setup;
use crate::access::Access;
use crate::faults::library::Libraries;
use crate::faults::plan::FaultPlan;
use crate::nodes::network::Network;
use crate::nodes::{Machine, RunningNode};
use crate::service::Services;
use crate::timeline::{Fact, Journal, Lane, Schemas};
use crate::world::TestRegistry;
use highwater_core::sorted::SortedMap;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Long enough for the proxies to see the connections of a dead process end, and shorter than the pause before its restart.
const DISCONNECT_TIME: Duration = Duration::from_millis(100);
const EXPIRY_BACKOFF: Duration = Duration::from_millis(200);
const EXPIRY_ATTEMPTS_MAX: u32 = 50;

pub(crate) struct ClusterState {
    pub(crate) network: Arc<Network>,
    pub(crate) machines: Vec<Arc<Machine>>,
    pub(crate) plan: Mutex<FaultPlan>,
    pub(crate) journal: Mutex<Journal>,
    /// The `client.id` of each member that each group has had.
    pub(crate) members: Mutex<SortedMap<String, SortedMap<String, String>>>,
    pub(crate) services: Services,
    pub(crate) tests: Mutex<TestRegistry>,
    pub(crate) access: Access,
    pub(super) outage_gate: OutageGate,
    pub(crate) consumers: Mutex<ConsumerTracker>,
    pub(super) listed_ends: Mutex<ListedEnds>,
    pub(super) libraries: Mutex<Libraries>,
    schemas: Mutex<Schemas>,
    connections: AtomicU64,
}

impl ClusterState {
    pub(crate) fn new(setup: &Setup, network: Arc<Network>, machines: Vec<Arc<Machine>>) -> Self {
        Self {
            network,
            machines,
            plan: Mutex::new(FaultPlan::new(setup)),
            journal: Mutex::new(Journal::new()),
            members: Mutex::default(),
            services: Services::new(),
            tests: Mutex::default(),
            access: setup.access.clone(),
            outage_gate: OutageGate::default(),
            consumers: Mutex::default(),
            listed_ends: Mutex::default(),
            libraries: Mutex::default(),
            schemas: Mutex::default(),
            connections: AtomicU64::new(0),
        }
    }

    pub(crate) fn note(&self, lane: Lane, text: &str) {
        self.journal.lock().note(lane, text);
    }

    pub(crate) async fn record_rebalances(&self, coordinator: &RunningNode, group: &str) {
        let rebalances = coordinator.rebalances(group).await;
        let members = self.members.lock().get(group).cloned().unwrap_or_default();
        self.journal.lock().observe_rebalances(group, rebalances, &members);
    }

    /// Decodes records that have a schema id, so that the timeline shows them as JSON.
    pub(crate) async fn decode(&self, facts: &mut [Fact]) {
        if self.journal.lock().is_full() {
            return;
        }
        let needs_schemas = self.schemas.lock().lacks_any(facts);
        if needs_schemas {
            for running in self.reachable() {
                if let Some(catalog) = running.schemas().await {
                    self.schemas.lock().update(catalog);
                }
            }
        }
        self.schemas.lock().decode(facts);
    }

    /// Returns the nodes that are running and not isolated.
    pub(crate) fn reachable(&self) -> Vec<RunningNode> {
        self.machines
            .iter()
            .filter(|it| !self.network.is_isolated(it.id))
            .filter_map(|it| it.running())
            .collect()
    }

    pub(super) fn next_connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed)
    }

    /// Ends the sessions of these members, wherever their coordinators are. Returns those that no coordinator knows.
    pub(super) async fn expire(&self, members: Vec<MemberKey>) -> Vec<MemberKey> {
        let mut unknown = Vec::new();
        for (group, member) in members {
            let mut is_known = false;
            for running in self.reachable() {
                if running.expire(&group, &member).await {
                    is_known = true;
                    self.record_rebalances(&running, &group).await;
                }
            }
            if !is_known {
                unknown.push((group, member));
            }
        }
        unknown
    }

    /// A service often dies while the coordinator of its group is down. The next coordinator would wait for its members.
    async fn expire_dead(self: Arc<Self>, mut members: Vec<MemberKey>) {
        for _ in 0..EXPIRY_ATTEMPTS_MAX {
            members = self.expire(members).await;
            if members.is_empty() {
                return;
            }
            tokio::time::sleep(EXPIRY_BACKOFF).await;
        }
    }

    /// Expires the group members of each service that crashes. Never returns.
    pub(crate) async fn watch_crashes(self: &Arc<Self>) {
        loop {
            let has_survivors = self.services.next_crash().await;
            self.journal.lock().service_crashed();
            let members = if has_survivors {
                // Services share their addresses, so only a closed connection identifies the crashed one's members.
                tokio::time::sleep(DISCONNECT_TIME).await;
                self.consumers.lock().take_disconnected_services()
            } else {
                self.consumers.lock().take_services()
            };
            tokio::spawn(self.clone().expire_dead(members));
        }
    }

    /// Blocks all requests of services until their owners have killed them.
    pub(super) fn kill_services(self: &Arc<Self>) {
        self.services.request_kill();
        let shared = self.clone();
        let members = self.consumers.lock().take_services();
        tokio::spawn(async move {
            if shared.services.wait_until_killed().await {
                shared.journal.lock().service_died();
            } else {
                shared.note(Lane::Test, "has not killed its service, which loses only its connections");
            }
            // A real group would wait for the session timeout, 45 seconds by default, which is too long for a test.
            shared.expire_dead(members).await;
        });
    }
}
