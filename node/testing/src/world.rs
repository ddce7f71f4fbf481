//! A test cluster and what a test can do to it, on real threads and in the simulator alike.

use crate::nodes::network::Network;
use crate::nodes::{Machine, direct};
use crate::proxy::{self, Proxy};
use crate::timeline::Lane;
use crate::trouble::plan::Origin;
use crate::{Error, Fault, FaultEffect, Request, Selector, Service, Setup, Timeline, Trouble};
use highwater_client::{Cluster as Client, ClusterOptions, TcpDial};
use highwater_protocol::messages::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};

const PATIENCE: Duration = Duration::from_secs(30);
const LOOK_INTERVAL: Duration = Duration::from_millis(1);
const WATCH_INTERVAL: Duration = Duration::from_millis(20);
const DAY_SECONDS: u64 = 86_400;
const ADVANCE_DAYS_MAX: u64 = 3650;

/// A running test cluster. Clones are the same cluster.
#[derive(Clone)]
pub struct World {
    pub(crate) shared: Arc<proxy::Shared>,
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("World").field(&self.bootstrap()).finish()
    }
}

impl World {
    /// The proxies run on the current runtime. They keep their ports while a node is dead.
    pub(crate) async fn start(setup: Setup, ip: IpAddr) -> Result<Self, Error> {
        let (settings, network) = (setup.broker_settings()?, Arc::<Network>::default());
        // The chosen ports first, so that no free port takes one of them.
        let mut listeners = Vec::new();
        for id in setup.node_ids() {
            listeners.push(listen(ip, setup.port_of(id)).await?);
        }
        let (mut machines, mut doors) = (Vec::new(), Vec::new());
        for (id, (listener, address)) in setup.node_ids().zip(listeners) {
            let (service_listener, service_address) = listen(ip, 0).await?;
            let addresses = [address, service_address];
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
            doors.extend([(machine.clone(), listener, false), (machine.clone(), service_listener, true)]);
            machines.push(machine);
        }
        let shared = Arc::new(proxy::Shared::new(&setup, network, machines));
        for (machine, listener, is_for_services) in doors {
            tokio::spawn(
                Proxy { machine, shared: shared.clone(), is_for_services, tls: setup.access.tls.clone() }
                    .serve(listener),
            );
        }
        let world = Self { shared };
        world.until_whole().await?;
        let knows_user = || world.shared.reachable().iter().all(|it| setup.access.is_known_to(&it.node));
        until("all nodes know the user", knows_user).await?;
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

    /// For `bootstrap.servers`.
    pub fn bootstrap(&self) -> String {
        self.shared.machines.iter().map(|machine| machine.address.to_string()).collect::<Vec<_>>().join(",")
    }

    /// A `highwater-client` for this cluster. The timeline shows it by its `client.id`.
    pub fn client(&self, client_id: &str) -> Client<TcpDial> {
        let mut options = ClusterOptions { allow_auto_topic_creation: true, ..Default::default() };
        client_id.clone_into(&mut options.client.client_id);
        Client::new(TcpDial::default(), &self.direct_bootstrap(), options)
            .expect("our addresses have host and port")
    }

    /// Creates a topic, and waits until all nodes know it.
    pub async fn create_topic(&self, name: &str, partitions: i32) -> Result<(), Error> {
        self.create_topic_with(name, partitions, &[]).await
    }

    /// The same with settings of the topic, such as `retention.ms`.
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
        let failed = |why: &dyn fmt::Display| Error(format!("topic {name} was not created: {why}"));
        if !self.has_majority() {
            return Err(failed(&"too many nodes are dead or cut off"));
        }
        // The request may not pass a proxy, which would note this.
        if topic.num_partitions > 0 {
            self.shared.plan.lock().usage.partitions_chosen(&name);
        }
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 20_000, validate_only: false };
        let answer = self.client("highwater-test").send(&request).await.map_err(|error| failed(&error))?;
        if let Some(refused) = answer.topics.into_iter().find(|topic| topic.error_code.is_error()) {
            return Err(failed(&refused.error_message.as_deref().unwrap_or(refused.error_code.name())));
        }
        until("all nodes know the topic", || {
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
        until("the partition has a leader", || {
            let nodes = self.shared.reachable();
            let leads = |id: &_| nodes.iter().all(|it| it.leader(topic, partition) == Some(Some(*id)));
            leader = nodes.iter().map(|running| running.node.id()).find(leads);
            leader.is_some()
        })
        .await?;
        Ok(leader.expect("it was waited for").0)
    }

    /// Ends a node as `kill -9` does. It keeps its data and its port.
    pub fn kill(&self, node: i32) -> Result<(), Error> {
        if self.machine(node)?.kill() {
            self.shared.journal.lock().node_died(node, "is killed by the test");
        }
        Ok(())
    }

    /// Starts a node again, after killing it if it runs. If a majority runs, it waits until the node has caught up.
    pub async fn restart(&self, node: i32) -> Result<(), Error> {
        self.kill(node)?;
        self.machine(node)?.start().await?;
        self.shared.note(Lane::Node(node), "starts again");
        self.until_whole().await
    }

    /// Cuts a node off from clients and other nodes. Its connections stay open and silent.
    pub fn cut(&self, node: i32) -> Result<(), Error> {
        self.shared.network.set_cut(self.machine(node)?.id, true);
        self.shared.note(Lane::Node(node), "is cut off by the test");
        Ok(())
    }

    /// Ends a cut. If a majority runs, it waits until the node has caught up.
    pub async fn heal(&self, node: i32) -> Result<(), Error> {
        self.shared.network.set_cut(self.machine(node)?.id, false);
        self.shared.note(Lane::Node(node), "is connected again");
        self.until_whole().await
    }

    /// Refuses the next requests of this kind, with an error after which clients try again.
    pub fn fail_next(&self, request: Request, times: u32) {
        self.shared.plan.lock().add(Fault { times, ..Fault::new(request, FaultEffect::Refuse) });
    }

    /// Carries out the next request of this kind, and breaks its connection before the answer.
    pub fn lose_answer(&self, request: Request) {
        self.shared.plan.lock().add(Fault::new(request, FaultEffect::LoseAnswer));
    }

    /// Adds any fault. Its requests count from now.
    pub fn trouble(&self, trouble: Trouble) -> Result<(), Error> {
        self.fault(trouble.into())
    }

    /// As [`World::trouble`], with all that a replay file can say.
    pub fn fault(&self, fault: Fault) -> Result<(), Error> {
        fault.check()?;
        if fault.effect == FaultEffect::MorePartitions {
            return Err(Error::new(
                "more-partitions holds from the start: put it into a replay file, or set num.partitions",
            ));
        }
        self.shared.plan.lock().add(fault);
        Ok(())
    }

    /// From now on, the faults of seeds and replay files spare these requests.
    pub fn spare(&self, requests: Selector) {
        self.shared.plan.lock().aim.spare.push(requests);
    }

    /// From now on, they hit only these requests, and those of other calls of this method.
    pub fn only(&self, requests: Selector) {
        self.shared.plan.lock().aim.only.push(requests);
    }

    /// Hands a service to the cluster, so that faults can kill it. Dropping the handle takes it back.
    pub fn service(&self) -> Service {
        let addresses: Vec<_> =
            self.shared.machines.iter().map(|it| it.service_address.to_string()).collect();
        self.shared.services.add(addresses.join(","))
    }

    /// Says that a test begins. Sweeps then bring faults to each test, and the timeline is divided into tests.
    pub fn begin_test(&self, test: &str) {
        self.shared.plan.lock().usage.begin_test(test);
        self.shared.readers.lock().forget_fetches();
        self.shared.journal.lock().begin_test(test);
    }

    /// Says that a test has ended. Returns the faults that it has set and that have met no request.
    pub fn end_test(&self, test: &str, has_failed: bool) -> Vec<Fault> {
        self.shared.journal.lock().end_test(test, has_failed);
        if has_failed {
            self.shared.failed_tests.lock().insert(test.to_owned());
        }
        self.shared.plan.lock().end_test(test)
    }

    /// Ends the sessions of a group's members with this `client.id` or member id.
    pub async fn expire_member(&self, group: &str, member: &str) -> Result<(), Error> {
        let seen = self.shared.members.lock().get(group).cloned().unwrap_or_default();
        let mut is_found = false;
        for (id, client) in &seen {
            for running in self.shared.reachable() {
                if (id == member || client == member) && running.expire(group, id).await {
                    self.shared.note_rebalances(&running, group).await;
                    is_found = true;
                }
            }
        }
        let clients: highwater_core::sorted::SortedSet<_> = seen.into_values().collect();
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
            running.catch_up().await;
        }
        self.until_whole().await
    }

    /// What has happened so far.
    pub fn timeline(&self) -> Timeline {
        let troubles = self.faults_met().iter().filter_map(Fault::nearest_trouble).collect();
        Timeline { troubles, ..self.shared.journal.lock().timeline() }
    }

    /// The faults of the seed or the setup that have happened. [`Timeline::troubles`] has only what a [`Trouble`] can say of them.
    pub fn faults_met(&self) -> Vec<Fault> {
        self.shared.plan.lock().happened.clone()
    }

    /// The faults of the setup and of tests that have met no request so far.
    pub fn faults_unmet(&self) -> Vec<Fault> {
        self.shared.plan.lock().unmet(|origin| *origin != Origin::Seed)
    }

    /// Saves the timeline under the name of a failed test, and returns what to print.
    pub(crate) fn save_failure(&self, test: &str) -> String {
        let troubles: Vec<_> = self.faults_met().iter().map(Fault::to_string).collect();
        let details = self.shared.journal.lock().details();
        self.timeline().report(test, &details, &troubles)
    }

    fn machine(&self, node: i32) -> Result<&Arc<Machine>, Error> {
        let found = self.shared.machines.iter().find(|machine| machine.id == node);
        found.ok_or_else(|| {
            let (first, count) = (self.shared.machines[0].id, self.shared.machines.len() as i32);
            Error(format!(
                "there is no node {node}: ids begin with {first}, and the last is {}",
                first + count - 1
            ))
        })
    }

    fn has_majority(&self) -> bool {
        2 * self.shared.reachable().len() > self.shared.machines.len()
    }

    async fn until_whole(&self) -> Result<(), Error> {
        until("the nodes have found each other", || {
            let nodes = self.shared.reachable();
            !self.has_majority() || nodes.iter().all(|one| nodes.iter().all(|other| one.counts_on(other)))
        })
        .await
    }

    async fn watch_elections(self) {
        loop {
            for running in self.shared.reachable() {
                self.shared.journal.lock().see_node(&running.node);
            }
            sleep(WATCH_INTERVAL).await;
        }
    }
}

pub(crate) async fn listen(ip: IpAddr, port: u16) -> Result<(TcpListener, SocketAddr), Error> {
    let wanted = SocketAddr::new(ip, port);
    let failed = |error| Error(format!("the cluster cannot listen on {wanted}: {error}"));
    let listener = TcpListener::bind(wanted).await.map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address))
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) -> Result<(), Error> {
    let began = Instant::now();
    while !holds() {
        if began.elapsed() > PATIENCE {
            return Err(Error(format!("waited {} s in vain until {what}", PATIENCE.as_secs())));
        }
        sleep(LOOK_INTERVAL).await;
    }
    Ok(())
}
