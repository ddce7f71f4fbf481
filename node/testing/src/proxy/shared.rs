//! What the proxies of a cluster have in common.

use super::readers::{MemberKey, Readers};
use super::starts::ListedEnds;
use crate::Setup;
use crate::nodes::network::Network;
use crate::nodes::{Machine, Running};
use crate::service::Services;
use crate::timeline::{Fact, Journal, Lane, Schemas};
use crate::trouble::library::Libraries;
use crate::trouble::plan::Plan;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::sync::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Long enough for the proxies to see the connections of a dead process end, and shorter than the pause before its restart.
const DISCONNECT_TIME: Duration = Duration::from_millis(100);
const EXPIRY_PAUSE: Duration = Duration::from_millis(200);
const EXPIRY_TRIES_MAX: u32 = 50;

pub(crate) struct Shared {
    pub(crate) network: Arc<Network>,
    pub(crate) machines: Vec<Arc<Machine>>,
    pub(crate) plan: Mutex<Plan>,
    pub(crate) journal: Mutex<Journal>,
    /// The `client.id` of each member that each group has had.
    pub(crate) members: Mutex<SortedMap<String, SortedMap<String, String>>>,
    pub(crate) services: Services,
    pub(crate) failed_tests: Mutex<SortedSet<String>>,
    pub(crate) readers: Mutex<Readers>,
    pub(super) listed_ends: Mutex<ListedEnds>,
    pub(super) libraries: Mutex<Libraries>,
    schemas: Mutex<Schemas>,
    connections: AtomicU64,
}

impl Shared {
    pub(crate) fn new(setup: &Setup, network: Arc<Network>, machines: Vec<Arc<Machine>>) -> Self {
        Self {
            network,
            machines,
            plan: Mutex::new(Plan::new(setup)),
            journal: Mutex::new(Journal::new()),
            members: Mutex::default(),
            services: Services::new(),
            failed_tests: Mutex::default(),
            readers: Mutex::default(),
            listed_ends: Mutex::default(),
            libraries: Mutex::default(),
            schemas: Mutex::default(),
            connections: AtomicU64::new(0),
        }
    }

    pub(crate) fn note(&self, lane: Lane, text: &str) {
        self.journal.lock().note(lane, text);
    }

    pub(crate) async fn note_rebalances(&self, coordinator: &Running, group: &str) {
        let rebalances = coordinator.rebalances(group).await;
        let members = self.members.lock().get(group).cloned().unwrap_or_default();
        self.journal.lock().see_rebalances(group, rebalances, &members);
    }

    /// Has the timeline show records that name a schema as JSON.
    pub(crate) async fn decode(&self, facts: &mut [Fact]) {
        if self.journal.lock().is_full() {
            return;
        }
        let lacks_schemas = self.schemas.lock().lacks_any(facts);
        if lacks_schemas {
            for running in self.reachable() {
                if let Some(catalog) = running.schemas().await {
                    self.schemas.lock().see(catalog);
                }
            }
        }
        self.schemas.lock().decode(facts);
    }

    /// The nodes that run and are not cut off.
    pub(crate) fn reachable(&self) -> Vec<Running> {
        self.machines.iter().filter(|it| !self.network.is_cut(it.id)).filter_map(|it| it.running()).collect()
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
                    self.note_rebalances(&running, &group).await;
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
        for _ in 0..EXPIRY_TRIES_MAX {
            members = self.expire(members).await;
            if members.is_empty() {
                return;
            }
            tokio::time::sleep(EXPIRY_PAUSE).await;
        }
    }

    /// Drops the members of each service that dies by itself, as those of one that a fault kills. It never returns.
    pub(crate) async fn watch_crashes(self: &Arc<Self>) {
        loop {
            let has_survivors = self.services.next_crash().await;
            self.journal.lock().service_crashed();
            let members = if has_survivors {
                // Services share their addresses, so only the connections tell whose a member is.
                tokio::time::sleep(DISCONNECT_TIME).await;
                self.readers.lock().take_disconnected_services()
            } else {
                self.readers.lock().take_services()
            };
            tokio::spawn(self.clone().expire_dead(members));
        }
    }

    /// From now on no request of a service passes, until their owners have killed them.
    pub(super) fn kill_services(self: &Arc<Self>) {
        self.services.doom();
        let (shared, members) = (self.clone(), self.readers.lock().take_services());
        tokio::spawn(async move {
            if shared.services.until_dead().await {
                shared.journal.lock().service_died();
            } else {
                shared.note(Lane::Test, "has not killed its service, which loses only its connections");
            }
            // A real group would wait for their sessions to end, 45 seconds by default. No test is that patient.
            shared.expire_dead(members).await;
        });
    }
}
