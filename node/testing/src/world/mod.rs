//! A running test cluster and its operations, both on real threads and in the simulator.

mod lifecycle;
mod nodes;

pub(crate) use lifecycle::TestRegistry;
#[cfg(not(madsim))]
pub(crate) use lifecycle::TestResult;

use crate::faults::armed::Origin;
use crate::nodes::network::Network;
use crate::nodes::{ClientRole, Machine, direct};
use crate::proxy::{self, Proxy};
use crate::records::sender::{self, SendCommand};
use crate::timeline::{Details, Lane};
use crate::{Error, Fault, FaultEffect, Request, Selector, Service, Setup, Timeline};
use highwater_client::{Cluster as Client, ClusterOptions, TcpDial};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

/// The `client.id` of the requests that the cluster sends on a test's behalf.
pub(crate) const INTERNAL_CLIENT_ID: &str = "highwater-test";
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const WATCH_INTERVAL: Duration = Duration::from_millis(20);
const DAY_SECONDS: u64 = 86_400;
const ADVANCE_DAYS_MAX: u64 = 3650;

/// A handle to a running test cluster. Clones refer to the same cluster.
#[derive(Clone)]
pub struct World {
    pub(crate) shared: Arc<proxy::ClusterState>,
    pub(crate) send_commands: mpsc::UnboundedSender<SendCommand>,
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("World").field(&self.bootstrap()).finish()
    }
}

impl World {
    /// The proxies run on the current runtime. They keep their ports while a node is dead.
    pub(crate) async fn start(setup: Setup, ip: IpAddr) -> Result<Self, Error> {
        let settings = setup.broker_settings()?;
        let network = Arc::<Network>::default();
        // Bind the configured ports first, so that no ephemeral port takes one of them.
        let mut listeners = Vec::new();
        for id in setup.node_ids() {
            listeners.push(listen(ip, setup.port_of(id)).await?);
        }
        let mut machines = Vec::new();
        let mut proxy_listeners = Vec::new();
        for (id, (listener, address)) in setup.node_ids().zip(listeners) {
            let mut addresses = SortedMap::from_iter([(ClientRole::Default, address)]);
            proxy_listeners.push((machines.len(), ClientRole::Default, listener));
            for role in [ClientRole::Service, ClientRole::FaultFree] {
                let (listener, address) = listen(ip, 0).await?;
                addresses.insert(role, address);
                proxy_listeners.push((machines.len(), role, listener));
            }
            let mut direct_address = None;
            if setup.access.needs_direct_listener() {
                let (listener, address) = listen(ip, 0).await?;
                tokio::spawn(direct::serve(listener, network.clone(), id));
                direct_address = Some(address);
            }
            let machine = Arc::new(Machine::new(
                id,
                setup.node_ids(),
                addresses,
                direct_address,
                settings.clone(),
                network.clone(),
            ));
            machine.start().await?;
            machines.push(machine);
        }
        let shared = Arc::new(proxy::ClusterState::new(&setup, network, machines));
        for (index, role, listener) in proxy_listeners {
            let proxy = Proxy { machine: shared.machines[index].clone(), shared: shared.clone(), role };
            tokio::spawn(proxy.serve(listener));
        }
        let (send_commands, commands) = mpsc::unbounded_channel();
        let world = Self { shared, send_commands };
        tokio::spawn(sender::run(world.clone(), commands));
        world.shared.wait_until_in_sync().await?;
        let knows_user = || world.shared.reachable().iter().all(|it| setup.access.is_known_to(&it.node));
        wait_until("all nodes know the user", knows_user).await?;
        tokio::spawn(world.clone().watch());
        for (topic, partitions) in &setup.topics {
            world.create_topic(topic, *partitions).await?;
        }
        Ok(world)
    }

    async fn watch(self) {
        tokio::select! {
            biased;
            () = self.shared.watch_crashes() => {}
            () = self.clone().watch_elections() => {}
        }
    }

    pub(crate) fn stop(&self) {
        for machine in &self.shared.machines {
            machine.kill();
        }
    }

    /// The `bootstrap.servers` for the code under test.
    pub fn bootstrap(&self) -> String {
        self.join_addresses(|machine| machine.address(ClientRole::Default))
    }

    /// The `bootstrap.servers` for the test's own clients. Faults neither hit nor count their requests.
    ///
    /// While a `kill-node` fault of up to 5 seconds lasts, their connections stay open and their requests wait. They
    /// still see leaders and coordinators move, longer outages, and the test's own [`World::kill`] and [`World::isolate`].
    pub fn fault_free_bootstrap(&self) -> String {
        self.join_addresses(|machine| machine.address(ClientRole::FaultFree))
    }

    /// Creates a `highwater-client` for the code under test. The timeline identifies it by `client_id`.
    pub fn client(&self, client_id: &str) -> Client<TcpDial> {
        self.client_in_role(client_id, ClientRole::Default)
    }

    /// Creates a `highwater-client` for [`World::fault_free_bootstrap`].
    pub fn fault_free_client(&self, client_id: &str) -> Client<TcpDial> {
        self.client_in_role(client_id, ClientRole::FaultFree)
    }

    fn client_in_role(&self, client_id: &str, role: ClientRole) -> Client<TcpDial> {
        let mut options = ClusterOptions { allow_auto_topic_creation: true, ..Default::default() };
        client_id.clone_into(&mut options.client.client_id);
        Client::new(TcpDial::default(), &self.plaintext_bootstrap(role), options)
            .expect("the cluster's addresses have a host and a port")
    }

    /// Addresses that need no TLS or credentials: the direct listeners if they exist, or else the proxies for `role`.
    pub(crate) fn plaintext_bootstrap(&self, role: ClientRole) -> String {
        self.join_addresses(|machine| machine.direct_address.unwrap_or_else(|| machine.address(role)))
    }

    fn join_addresses(&self, address: impl Fn(&Machine) -> SocketAddr) -> String {
        self.shared.machines.iter().map(|machine| address(machine).to_string()).collect::<Vec<_>>().join(",")
    }

    /// Creates a topic, and waits until all nodes know it.
    pub async fn create_topic(&self, name: &str, partitions: i32) -> Result<(), Error> {
        self.create_topic_with(name, partitions, &[]).await
    }

    /// Like [`World::create_topic`], with topic settings such as `retention.ms`.
    pub fn create_topic_with(
        &self,
        name: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> impl Future<Output = Result<(), Error>> + use<> {
        let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
            name: (*name).into(),
            value: Some((*value).into()),
        };
        self.clone().create(CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: settings.iter().map(config).collect(),
        })
    }

    async fn create(self, topic: CreatableTopic) -> Result<(), Error> {
        let name = topic.name.clone();
        let failed = |reason: &dyn fmt::Display| Error(format!("topic {name} was not created: {reason}"));
        // A node that a fault has killed restarts by itself, and the request waits for it.
        if !self.shared.has_majority() && !self.shared.tests.lock().node_failures.is_empty() {
            return Err(failed(&"too many nodes are dead or cut off"));
        }
        // A proxy would record this, but the request may use a direct listener.
        if topic.num_partitions > 0 {
            self.shared.plan.lock().usage.record_explicit_partitions(&name);
        }
        // After a controller change, the client's retry finds the topic that its first attempt has created.
        let nodes = self.shared.reachable();
        let is_new = !nodes.is_empty() && nodes.into_iter().all(|running| running.leader(&name, 0).is_none());
        let is_refusal =
            |code: ErrorCode| code.is_error() && !(is_new && code == ErrorCode::TopicAlreadyExists);
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 20_000, validate_only: false };
        let response = self
            .fault_free_client(INTERNAL_CLIENT_ID)
            .send(&request)
            .await
            .map_err(|error| failed(&error))?;
        if let Some(refused) = response.topics.into_iter().find(|topic| is_refusal(topic.error_code)) {
            return Err(failed(&refused.error_message.as_deref().unwrap_or(refused.error_code.name())));
        }
        wait_until("all nodes know the topic", || {
            self.shared.reachable().iter().all(|it| it.leader(&name, 0).is_some())
        })
        .await
    }

    /// The node that leads a partition. During an election it waits for the winner.
    pub async fn leader(&self, topic: &str, partition: i32) -> Result<i32, Error> {
        if self.shared.reachable().iter().all(|running| running.leader(topic, partition).is_none()) {
            return Err(Error(format!("no running node knows partition {partition} of topic {topic}")));
        }
        let mut leader = None;
        wait_until("the partition has a leader", || {
            let nodes = self.shared.reachable();
            let leads = |id: &_| nodes.iter().all(|it| it.leader(topic, partition) == Some(Some(*id)));
            leader = nodes.iter().map(|running| running.node.id()).find(leads);
            leader.is_some()
        })
        .await?;
        Ok(leader.expect("it was waited for").0)
    }

    /// Refuses the next `times` requests of this type with a retriable error.
    pub fn fail_next(&self, request: Request, times: u32) {
        self.shared.plan.lock().add(Fault { times, ..Fault::new(request, FaultEffect::Refuse) });
    }

    /// Executes the next request of this type, and closes its connection before the response.
    pub fn lose_response(&self, request: Request) {
        self.shared.plan.lock().add(Fault::new(request, FaultEffect::LoseResponse));
    }

    /// Arms a fault until the current test ends. Its `nth` counts requests from now on.
    pub fn fault(&self, fault: Fault) -> Result<(), Error> {
        fault.check()?;
        if fault.effect == FaultEffect::MorePartitions {
            return Err(Error::new(
                "more-partitions applies from the start: put it into a replay file, or set num.partitions",
            ));
        }
        self.shared.plan.lock().add(fault);
        Ok(())
    }

    /// Exempts these requests from seeded and replayed faults.
    pub fn spare(&self, requests: Selector) {
        self.shared.plan.lock().filter.spare.push(requests);
    }

    /// Limits seeded and replayed faults to these requests. Further calls add to the selection.
    pub fn only(&self, requests: Selector) {
        self.shared.plan.lock().filter.only.push(requests);
    }

    /// Registers a service, so that faults can kill it. Dropping the handle unregisters it.
    pub fn service(&self) -> Service {
        self.shared.services.add(self.join_addresses(|machine| machine.address(ClientRole::Service)))
    }

    /// Ends the sessions of a group's members with this `client.id` or member id.
    pub async fn expire_member(&self, group: &str, member: &str) -> Result<(), Error> {
        let members = self.shared.members.lock().get(group).cloned().unwrap_or_default();
        let mut is_found = false;
        for (id, client) in &members {
            for running in self.shared.reachable() {
                if (id == member || client == member) && running.expire(group, id).await {
                    self.shared.record_rebalances(&running, group).await;
                    is_found = true;
                }
            }
        }
        let clients: SortedSet<_> = members.into_values().collect();
        is_found.then_some(()).ok_or_else(|| {
            Error(format!("group {group} has no member {member} now; it has had these clients: {clients:?}"))
        })
    }

    /// Skips time on the brokers: records, locks, retry pauses, transactions and offsets expire. Members of groups do not.
    pub async fn advance(&self, by: Duration) -> Result<(), Error> {
        if by.as_secs() > ADVANCE_DAYS_MAX * DAY_SECONDS {
            return Err(Error(format!("time advances by at most {ADVANCE_DAYS_MAX} days at once")));
        }
        let (amount, unit) = match by.as_secs() {
            ..DAY_SECONDS => (by.as_secs_f64(), "s"),
            seconds => ((seconds * 10 / DAY_SECONDS) as f64 / 10.0, "days"),
        };
        self.shared.note(Lane::Test, &format!("skips {amount} {unit}"));
        for machine in &self.shared.machines {
            machine.advance(by).await;
        }
        for running in self.shared.reachable() {
            running.apply_retention().await;
            running.catch_up().await;
        }
        self.shared.wait_until_in_sync().await
    }

    /// Returns the events so far.
    pub fn timeline(&self) -> Timeline {
        self.snapshot().0
    }

    pub(crate) fn snapshot(&self) -> (Timeline, Details) {
        let troubles = self.fired_faults().iter().filter_map(Fault::nearest_trouble).collect();
        let (timeline, details) = self.shared.journal.lock().snapshot();
        (Timeline { troubles, ..timeline }, details)
    }

    /// Returns the faults of the seed or the setup that have fired. Unlike [`Timeline::troubles`], it includes all
    /// fields and effects.
    pub fn fired_faults(&self) -> Vec<Fault> {
        self.shared.plan.lock().fired.clone()
    }

    /// Returns the faults of the setup and of tests that have not fired so far.
    pub fn unfired_faults(&self) -> Vec<Fault> {
        self.shared.plan.lock().unfired(|origin| *origin != Origin::Seed)
    }

    /// Saves the timeline under the name of a failed test, and returns what to print.
    pub(crate) fn save_failure(&self, test: &str) -> String {
        let error = self.shared.tests.lock().errors.get(test).cloned();
        let faults: Vec<_> = self.fired_faults().iter().map(Fault::to_string).collect();
        let (timeline, details) = self.snapshot();
        timeline.report(test, error.as_deref(), &details, &faults)
    }

    async fn watch_elections(self) {
        loop {
            for running in self.shared.reachable() {
                self.shared.journal.lock().observe_node(&running.node);
            }
            sleep(WATCH_INTERVAL).await;
        }
    }
}

pub(crate) async fn listen(ip: IpAddr, port: u16) -> Result<(TcpListener, SocketAddr), Error> {
    let requested = SocketAddr::new(ip, port);
    let failed = |error| Error(format!("the cluster cannot listen on {requested}: {error}"));
    let listener = TcpListener::bind(requested).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

async fn wait_until(description: &str, mut condition: impl FnMut() -> bool) -> Result<(), Error> {
    let started_at = Instant::now();
    while !condition() {
        if started_at.elapsed() > WAIT_TIMEOUT {
            return Err(Error(format!(
                "timed out after {} s waiting until {description}",
                WAIT_TIMEOUT.as_secs()
            )));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
