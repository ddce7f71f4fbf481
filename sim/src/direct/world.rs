//! The event loop of a run. It pops the next event, lets one node or client handle it, and then runs the
//! oracles on what that step recorded.

use super::clients::SimClient;
use super::env::{DiskFaultState, OracleHook, SimEnv};
use super::faults::{Fault, FaultPlan};
use super::message::{SimEvent, SimMessage};
use super::mirror::MirrorSimulation;
use super::network::EndpointId;
use super::node::sim_log::SimLog;
use super::node::step_context::node_of;
use super::node::{Node, NodeRunState};
use super::queue::{MILLI, SimTime};
use crate::shared::check::elections::{LogEnd, find_wrong_winner};
use highwater_core::batch::StampedBatch;
use highwater_core::ids::{BrokerId, DirectoryId, Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::quorum::VoterSet;
use highwater_tier::names::TOPICS_PREFIX;

/// Encodes node restarts in `SimEvent::Fault`, which otherwise holds an index into the fault plan. The value
/// `RESTART_FAULT_BASE - n` restarts the node with index `n` after that node crashed or shut down cleanly.
const RESTART_FAULT_BASE: u32 = u32::MAX;

/// The interval at which the oracles check the backups in the object store.
const BACKUP_CHECK_INTERVAL: SimTime = 3300 * MILLI;

/// The complete state of a simulation run: the environment, nodes, clients and fault plan.
#[derive(Debug)]
pub(crate) struct SimWorld {
    pub(crate) env: SimEnv,
    pub(crate) nodes: Vec<Node>,
    pub(crate) clients: Vec<SimClient>,
    pub(crate) plan: FaultPlan,
    /// The simulation of a mirror, which copies a topic from a model of a source cluster into the run's
    /// cluster. `None` if the run has no mirror.
    pub(crate) mirror: Option<MirrorSimulation>,
    /// For each endpoint, the events that are deferred until that paused node or client resumes.
    deferred_events: Vec<Vec<SimEvent>>,
    /// The nodes that never start again.
    lost_nodes: Vec<usize>,
    paused_clients: Vec<bool>,
    is_healed: bool,
}

impl SimWorld {
    pub(crate) fn new(env: SimEnv, nodes: Vec<Node>, clients: Vec<SimClient>, plan: FaultPlan) -> Self {
        let endpoints = nodes.len() + clients.len();
        let paused_clients = vec![false; clients.len()];
        let deferred_events = (0..endpoints).map(|_| Vec::new()).collect();
        Self {
            env,
            nodes,
            clients,
            plan,
            mirror: None,
            lost_nodes: Vec::new(),
            deferred_events,
            paused_clients,
            is_healed: false,
        }
    }

    /// Starts all nodes, and schedules the clients' first timers, all planned faults, and the first backup
    /// check and mirror step if the run has them.
    pub(crate) fn start(&mut self) {
        for node in &mut self.nodes {
            node.start(&mut self.env);
        }
        for client in &mut self.clients {
            let context = client.context();
            let delay = MILLI * u64::from(context.endpoint);
            context.set_timer(&mut self.env, delay);
        }
        for (number, fault) in self.plan.faults.iter().enumerate() {
            self.env.queue.push(fault.at_ms * MILLI, SimEvent::Fault(number as u32));
        }
        if self.env.bucket.is_some() {
            self.env.queue.push(BACKUP_CHECK_INTERVAL, SimEvent::CheckBackups);
        }
        if self.mirror.is_some() {
            self.env.queue.push(MILLI, SimEvent::Mirror);
        }
    }

    /// Processes events up to the time `until`. Returns `true` if that time was reached, and `false` if an
    /// oracle reported a violation or the queue became empty.
    pub(crate) fn run(&mut self, until: SimTime) -> bool {
        while self.env.oracle_state.violation().is_none() {
            let Some((at, event)) = self.env.queue.pop() else { break };
            if at > until {
                self.env.queue.push(at, event);
                self.env.now = until;
                return true;
            }
            self.env.now = at;
            self.env.totals.events += 1;
            self.step(event);
            if !self.env.hooks.is_empty() {
                self.run_hooks();
            }
        }
        false
    }

    fn step(&mut self, event: SimEvent) {
        match event {
            SimEvent::Deliver { from, to, message } => self.deliver(from, to, message),
            SimEvent::Node { node, incarnation, timer } => {
                let sim_node = &mut self.nodes[node as usize];
                if sim_node.incarnation != incarnation || sim_node.run_state == NodeRunState::Down {
                    return;
                }
                if sim_node.run_state == NodeRunState::Paused {
                    return self.deferred_events[node as usize].push(SimEvent::Node {
                        node,
                        incarnation,
                        timer,
                    });
                }
                self.env.trace.mix([self.env.now, 0x100 + u64::from(node)]);
                sim_node.handle_timer(&mut self.env, timer);
            }
            SimEvent::Client { client, alarm } => {
                let endpoint = client as usize;
                let number = endpoint - self.nodes.len();
                if self.paused_clients[number] {
                    return self.deferred_events[endpoint].push(SimEvent::Client { client, alarm });
                }
                self.clients[number].on_timer(&mut self.env);
            }
            SimEvent::Fault(number) => self.handle_fault(number),
            SimEvent::Mirror => {
                let mirror = self.mirror.as_mut().expect("the run has a mirror");
                mirror.step(&mut self.env, &mut self.nodes);
            }
            SimEvent::CheckBackups => {
                self.check_backups();
                self.env.queue.push(self.env.now + BACKUP_CHECK_INTERVAL, SimEvent::CheckBackups);
            }
        }
    }

    fn deliver(&mut self, from: EndpointId, to: EndpointId, message: SimMessage) {
        let endpoint = to as usize;
        if let Some(node) = self.nodes.get_mut(endpoint) {
            match node.run_state {
                NodeRunState::Down => return,
                NodeRunState::Paused => {
                    return self.deferred_events[endpoint].push(SimEvent::Deliver { from, to, message });
                }
                NodeRunState::Up => {}
            }
            self.env.totals.messages_delivered += 1;
            self.env.trace.mix([self.env.now, u64::from(from) << 16 | u64::from(to)]);
            return node.receive(&mut self.env, from, message);
        }
        if self.paused_clients[endpoint - self.nodes.len()] {
            return self.deferred_events[endpoint].push(SimEvent::Deliver { from, to, message });
        }
        self.env.totals.messages_delivered += 1;
        self.env.trace.mix([self.env.now, u64::from(from) << 16 | u64::from(to)]);
        let client = &mut self.clients[endpoint - self.nodes.len()];
        client.context().on_message_received(from);
        match message {
            SimMessage::SimResponse { id, body } => client.on_response(&mut self.env, id, body),
            SimMessage::Link { .. } => client.on_disconnect(&mut self.env, from),
            _ => unreachable!("nodes send no other messages to clients"),
        }
    }

    /// Resumes a paused node or client, and reschedules its deferred events for the current time, in their
    /// original order.
    pub(crate) fn resume(&mut self, endpoint: usize) {
        match self.nodes.get_mut(endpoint) {
            Some(node) if node.run_state == NodeRunState::Paused => node.run_state = NodeRunState::Up,
            Some(_) => return,
            None => self.paused_clients[endpoint - self.nodes.len()] = false,
        }
        for event in std::mem::take(&mut self.deferred_events[endpoint]) {
            self.env.queue.push(self.env.now, event);
        }
    }

    pub(crate) fn kill_node(&mut self, node: usize, loses_power: bool) {
        if self.nodes[node].run_state == NodeRunState::Down {
            return;
        }
        let event = if loses_power { "loses power" } else { "is killed" };
        self.env.trace.record_key_event(self.env.now, format_args!("node {}", node + 1), event);
        self.env.totals.crashes += 1;
        self.nodes[node].terminate(&mut self.env, loses_power);
        self.deferred_events[node].clear();
        if !loses_power {
            // The machine is still up, so it resets existing connections and refuses new ones.
            self.notify_link_state(node, false);
        }
    }

    /// Kills `node` for the rest of the run, even if an earlier exit has scheduled its restart.
    pub(crate) fn lose_node(&mut self, node: usize) {
        self.lost_nodes.push(node);
        self.kill_node(node, false);
    }

    pub(crate) fn start_node(&mut self, node: usize) {
        if self.nodes[node].run_state == NodeRunState::Down && !self.lost_nodes.contains(&node) {
            self.env.trace.record_key_event(self.env.now, format_args!("node {}", node + 1), "starts");
            self.nodes[node].start(&mut self.env);
            self.notify_link_state(node, true);
        }
    }

    /// Notifies all reachable nodes that the connection to `node` is up or down. Clients are notified only when
    /// it goes down.
    fn notify_link_state(&mut self, node: usize, is_up: bool) {
        for other in 0..self.nodes.len() as EndpointId {
            let is_disconnected = self.env.network.is_disconnected(node as EndpointId, other)
                || self.env.network.is_disconnected(other, node as EndpointId);
            if usize::from(other) != node && !is_disconnected {
                let event = SimEvent::Deliver {
                    from: node as EndpointId,
                    to: other,
                    message: SimMessage::Link { is_up },
                };
                self.env.queue.push(self.env.now + 2 * MILLI, event);
            }
        }
        for client in self.nodes.len()..self.deferred_events.len() {
            if !is_up {
                let message = SimMessage::Link { is_up };
                let event = SimEvent::Deliver { from: node as EndpointId, to: client as EndpointId, message };
                self.env.queue.push(self.env.now + 2 * MILLI, event);
            }
        }
    }

    fn handle_fault(&mut self, number: u32) {
        self.env.trace.mix([self.env.now, 0x200 + u64::from(number)]);
        let Some(planned) = self.plan.faults.get(number as usize) else {
            return self.start_node((RESTART_FAULT_BASE - number) as usize);
        };
        if self.is_healed {
            return;
        }
        let fault = planned.fault.clone();
        self.env.trace.record_key_event(self.env.now, "fault", format_args!("{fault:?}"));
        self.env.totals.faults += 1;
        self.inject(&fault);
    }

    fn inject(&mut self, fault: &Fault) {
        match *fault {
            Fault::EmptyDisk { node } => self.lose_disk(node - 1),
            Fault::Kill { node } => {
                if self.can_crash(node - 1, false) {
                    self.kill_node(node - 1, false);
                }
            }
            Fault::PowerCut { node } => {
                if self.can_crash(node - 1, true) {
                    self.kill_node(node - 1, true);
                }
            }
            Fault::DieAfter { node, operations, loses_power } => {
                let node = node - 1;
                if self.nodes[node].run_state == NodeRunState::Up && self.can_crash(node, loses_power) {
                    self.nodes[node].loses_power_on_crash = loses_power;
                    self.env.disks[node].operations_until_crash = Some(operations.max(1));
                }
            }
            Fault::FlushError { node } => {
                if self.can_crash(node - 1, true) {
                    self.nodes[node - 1].loses_power_on_crash = true;
                    self.env.disks[node - 1].fail_next_flush = true;
                }
            }
            Fault::LogError { node } => {
                if self.nodes[node - 1].run_state == NodeRunState::Up && self.can_crash(node - 1, false) {
                    self.env.disks[node - 1].fail_next_log_write = true;
                }
            }
            Fault::CorruptLog { node, log } => self.corrupt_log(node - 1, log),
            Fault::DamageLog { node, log } => self.damage_log(node - 1, log),
            Fault::Stop { node } => {
                if self.nodes[node - 1].run_state == NodeRunState::Up {
                    self.nodes[node - 1].shut_down(&mut self.env);
                }
            }
            Fault::Start { node } => self.start_node(node - 1),
            Fault::Pause { node } => {
                let node = &mut self.nodes[node - 1];
                if node.run_state == NodeRunState::Up {
                    node.run_state = NodeRunState::Paused;
                }
            }
            Fault::Resume { node } => self.resume(node - 1),
            Fault::PauseClient { client } => {
                if let Some(paused) = self.paused_clients.get_mut(client) {
                    *paused = true;
                }
            }
            Fault::ResumeClient { client } => {
                if client < self.paused_clients.len() {
                    self.resume(self.nodes.len() + client);
                }
            }
            Fault::KillClient { client } => self.kill_client(client),
            Fault::Cut { from, to, is_cut } => {
                self.env.network.set_disconnected(from as EndpointId - 1, to as EndpointId - 1, is_cut);
            }
            Fault::Isolate { node, is_cut } => {
                let node = node as EndpointId - 1;
                for other in (0..self.nodes.len() as EndpointId).filter(|other| *other != node) {
                    self.env.network.set_disconnected(node, other, is_cut);
                    self.env.network.set_disconnected(other, node, is_cut);
                }
            }
            Fault::SetClock { node, ahead_ms } => self.env.clock_skews_ms[node - 1] = ahead_ms,
            Fault::SlowLinks { node, factor } => self.env.network.set_latency_factor(node - 1, factor.max(1)),
            Fault::SlowDisk { node, permille, max_ms } => {
                self.env.disks[node - 1].slow_append_permille = permille;
                self.env.disks[node - 1].slow_max = max_ms * MILLI;
            }
            Fault::LowDisk { node, is_low } => {
                if let Some(bucket) = &mut self.env.bucket {
                    bucket.set_disk_low(node - 1, is_low);
                }
            }
            Fault::StoreOutage { .. } | Fault::TakeObject { .. } | Fault::PutBackObjects => {
                self.inject_into_store(fault);
            }
        }
    }

    fn inject_into_store(&self, fault: &Fault) {
        let Some(mut store) = self.env.bucket.as_ref().map(|bucket| bucket.store.lock()) else { return };
        match *fault {
            Fault::StoreOutage { node, outage } => store.set_outage(node.map(|node| node - 1), outage),
            Fault::TakeObject { object } => drop(store.hide_object(TOPICS_PREFIX, object)),
            _ => store.restore_hidden_objects(),
        }
    }

    /// Permanently kills the client with this index if it is a classic group member, a share group member or,
    /// where the fault plan allows it, a producer or consumer. The last member of the share group survives, to
    /// finish the remaining records. Other clients are spared. The group-member and transaction workloads
    /// simulate their own client deaths, because they also run in the full-node simulator.
    fn kill_client(&mut self, client: usize) {
        let share_members =
            self.clients.iter().filter(|client| matches!(client, SimClient::ShareMember(_))).count();
        let Some(client) = self.clients.get_mut(client) else { return };
        let can_kill = match client {
            SimClient::Member(_) => true,
            SimClient::ShareMember(_) => share_members > 1,
            SimClient::Producer(_) | SimClient::Consumer(_) => self.plan.can_kill_any_client,
            SimClient::Operator(_)
            | SimClient::TieringOperator(_)
            | SimClient::Transactional(_)
            | SimClient::GroupWorkload(_)
            | SimClient::Registry(_)
            | SimClient::Dead(_) => false,
        };
        if can_kill {
            *client = SimClient::Dead(client.context().clone());
        }
    }

    /// Ends the planned faults: starts and resumes every node, restarts those with a failed log, and restores
    /// all links, clocks, disks and the object store. Disks that are low on space stay low.
    pub(crate) fn end_faults(&mut self) {
        self.env.trace.record_key_event(self.env.now, "run", "all faults end");
        self.is_healed = true;
        self.env.network.heal();
        self.end_store_faults();
        self.env.clock_skews_ms.fill(0);
        for disk in &mut self.env.disks {
            *disk = DiskFaultState::default();
        }
        for node in 0..self.nodes.len() {
            if self.nodes[node].has_failed_log() {
                // The operator repairs the disk and restarts the node.
                self.kill_node(node, false);
            }
            self.start_node(node);
        }
        for endpoint in 0..self.deferred_events.len() {
            self.resume(endpoint);
        }
    }

    /// Ends the run's fault phase, and lets the clients wind down.
    pub(crate) fn heal(&mut self) {
        self.env.oracle_state.transactions.have_faults_ended = true;
        self.env.oracle_state.memberships.have_faults_ended = true;
        self.env.oracle_state.schemas.have_faults_ended = true;
        self.end_faults();
        for client in &mut self.clients {
            client.wind_down();
        }
    }

    /// Runs the oracles for the events (`OracleHook`) that were recorded during the last step. Also takes down
    /// the nodes that crashed or stopped in that step, and schedules their restart.
    fn run_hooks(&mut self) {
        let mut hooks = std::mem::take(&mut self.env.hooks);
        for hook in hooks.drain(..) {
            match hook {
                OracleHook::Crashed { node } => {
                    let loses_power = self.nodes[node].loses_power_on_crash && self.can_crash(node, true);
                    self.kill_node(node, loses_power);
                    let restart_at = self.env.now + 300 * MILLI;
                    self.env.queue.push(restart_at, SimEvent::Fault(RESTART_FAULT_BASE - node as u32));
                }
                OracleHook::Stopped { node } => {
                    self.env.trace.record_key_event(
                        self.env.now,
                        format_args!("node {}", node + 1),
                        "has shut down cleanly",
                    );
                    // A clean shutdown flushes everything, so a power loss would make no difference.
                    self.kill_node(node, false);
                    let restart_at = self.env.now + 500 * MILLI;
                    self.env.queue.push(restart_at, SimEvent::Fault(RESTART_FAULT_BASE - node as u32));
                }
                OracleHook::ControllerChanged { node } => {
                    let is_active = self.nodes[node].meta().is_some_and(|meta| meta.quorum().is_active());
                    let message = if is_active {
                        "is the active controller"
                    } else {
                        "is no longer the active controller"
                    };
                    self.env.trace.record_key_event(self.env.now, format_args!("node {}", node + 1), message);
                }
                OracleHook::MetadataCommitted { node, through, is_first } => {
                    self.check_metadata_commit(node, through, is_first);
                }
                OracleHook::Truncated { node, partition } => self.check_truncation(node, partition),
                OracleHook::LocalRecordsDeleted { node, partition, to } => {
                    self.env.oracle_state.check_local_deletion(partition, node, to);
                }
                OracleHook::RecordsDeleted { partition, before } => {
                    self.env.oracle_state.record_deletion(partition, before);
                }
                OracleHook::BecameLeader { node, partition } => self.check_new_leader(node, partition),
                OracleHook::Committed { node, partition } => self.check_commit(node, partition),
                OracleHook::Acked { partition, end } => self.check_ack(partition, end),
                OracleHook::MirrorAcked { writer, sequence, offset } => {
                    let mirror = self.mirror.as_mut().expect("the run has a mirror");
                    mirror.on_acknowledged(&mut self.env, writer, sequence, offset);
                }
                OracleHook::CoordinatorLoaded { node, partition } => {
                    if let Some(cell) = self.nodes[node].cell(partition) {
                        let result = super::oracles::check::coordinators_match_log(cell);
                        self.env.oracle_state.check("O24", result);
                        let result = super::oracles::check::coordinator_matches_committed(
                            cell,
                            &self.env.oracle_state,
                        );
                        self.env.oracle_state.check("O24", result);
                    }
                }
            }
        }
        // Oracles have no side effects, so the loop added no hooks and the buffer can be reused.
        self.env.hooks = hooks;
    }

    fn check_new_leader(&mut self, node: usize, partition: TopicPartition) {
        self.env.totals.elections += 1;
        let Some(cell) = self.nodes[node].cell(partition) else { return };
        let Some(epoch) = cell.replica().leader_epoch() else { return };
        let broker = super::node::step_context::broker_of(node);
        if !self.env.oracle_state.is_checking {
            return;
        }
        self.env.oracle_state.record_leader(partition, epoch, broker, cell.log());
        let result = super::oracles::check::epochs_match_scan(cell);
        self.env.oracle_state.check("O11", result);
        let result = super::oracles::check::producers_match_scan(cell, &self.env.oracle_state.image);
        self.env.oracle_state.check("O15", result);
        super::oracles::tiers::check_leader(&mut self.env.oracle_state, cell);
        let actor = format!("node {}", node + 1);
        if let Some(partition_model) = self.env.oracle_state.partition(partition) {
            let name = partition_model.name.clone();
            let log_end = cell.replica().log_end();
            self.env.trace.record_key_event(
                self.env.now,
                actor,
                format_args!("leads {name} in epoch {epoch} from {log_end}"),
            );
        }
    }

    /// Runs the oracles after `node` has committed the metadata log up to `through`. If the node is the leader
    /// that committed the records (`is_first`), a majority of the voters must have flushed them (oracle O39).
    /// If the node's metadata image is newer than the oracles' image, the oracles adopt it and check its
    /// changes to tiered storage and partition states.
    fn check_metadata_commit(&mut self, node: usize, through: Offset, is_first: bool) {
        let broker = super::node::step_context::broker_of(node);
        let Some(meta) = self.nodes[node].meta() else { return };
        if self.env.oracle_state.is_checking && is_first {
            let has_flushed = |id: BrokerId, directory: DirectoryId| {
                let disk = self.nodes.get(node_of(id)).map(Node::meta_disk);
                disk.is_some_and(|disk| disk.directory_id() == directory && disk.log().flushed() >= through)
            };
            // A voter set takes effect when it is appended, also for earlier records. But a set that this same
            // step appended after the commit does not apply yet.
            let sets = [meta.quorum().voters_at(through), meta.quorum().voters()];
            let flushed_voters = |set: &VoterSet| {
                set.iter().filter(|(id, voter)| has_flushed(*id, voter.directory_id)).count()
            };
            if sets.iter().all(|set| flushed_voters(set) < set.majority()) {
                let counts = sets.map(|set| format!("{} of {} disks", flushed_voters(set), set.len()));
                let message = format!(
                    "metadata before {through} are committed by node {broker} with {}, or {} of its last voters",
                    counts[0], counts[1]
                );
                self.env.oracle_state.report_violation("O39", message);
            }
        }
        if meta.image().offset() > self.env.oracle_state.image.offset() {
            let image = meta.image().clone();
            self.check_store_deletions();
            let before = self.env.oracle_state.image.clone();
            self.env.oracle_state.update_image(&image);
            if let Some(bucket) = self.env.bucket.as_ref().filter(|_| self.env.oracle_state.is_checking) {
                self.env.oracle_state.check_pointers(bucket.store.lock().objects(), &before);
            }
            self.check_partition_states(&image);
            self.check_election_winners(&before, &image);
        }
    }

    /// Checks the winners of the unclean elections between two images (O102).
    fn check_election_winners(&mut self, before: &MetadataImage, after: &MetadataImage) {
        let log_end = |id, broker| {
            let node = self.nodes.get(node_of(broker)).filter(|node| node.is_registered(after))?;
            Some(LogEnd::of(node.cell(id)?.replica()))
        };
        if let Some(description) = find_wrong_winner(before, after, log_end) {
            self.env.oracle_state.report_violation("O102", description);
        }
    }

    /// Checks that each partition's leader, ISR and ELR in `image` are consistent with each other and with the
    /// brokers' states (O9, O38). For the partitions that changed, checks that the leader counts the
    /// controller's entire ISR as in sync (O10), and that every electable replica holds all committed records
    /// (O7). Also checks each node's broker registration.
    fn check_partition_states(&mut self, image: &MetadataImage) {
        if !self.env.oracle_state.is_checking {
            return;
        }
        self.nodes.iter().for_each(|node| node.check_registration(&mut self.env));
        super::oracles::check::partition_states_are_valid(&mut self.env.oracle_state, image);
        for (partition, state) in super::oracles::check::changed_states(&self.env.oracle_state, image) {
            let leader = state.leader.and_then(|leader| self.nodes.get(node_of(leader)));
            let cell = leader.and_then(|node| node.cell(partition));
            if let Some(cell) = cell {
                let result = super::oracles::check::leader_counts_full_isr(cell, &state);
                self.env.oracle_state.check("O10", result);
            }
            if let Some(partition_model) = self.env.oracle_state.partitions.get_mut(&partition) {
                partition_model.state = Some(state);
                let high_watermark = partition_model.high_watermark();
                self.check_leader_candidates(partition, high_watermark);
            }
        }
    }

    fn check_truncation(&mut self, node: usize, partition: TopicPartition) {
        let Some(cell) = self.nodes[node].cell(partition).filter(|_| self.env.oracle_state.is_checking)
        else {
            return;
        };
        let results = [
            ("O11", super::oracles::check::epochs_match_scan(cell)),
            ("O15", super::oracles::check::producers_match_scan(cell, &self.env.oracle_state.image)),
        ];
        for (oracle, result) in results {
            self.env.oracle_state.check(oracle, result);
        }
        if let Some(partition_model) = self.env.oracle_state.partition(partition) {
            let high_watermark = partition_model.high_watermark();
            self.check_leader_candidates(partition, high_watermark);
        }
    }

    fn check_commit(&mut self, node: usize, partition: TopicPartition) {
        let Some(cell) = self.nodes[node].cell(partition) else { return };
        let high_watermark = cell.replica().high_watermark();
        let broker = super::node::step_context::broker_of(node);
        let now = self.env.true_clock().mono;
        self.env.oracle_state.record_commit(partition, broker, cell.log(), high_watermark);
        self.env.oracle_state.check_protocol_change(partition, now);
        self.check_leader_candidates(partition, high_watermark);
    }

    /// Checks oracle O7: every replica that the controller may elect, from the ISR or the ELR, holds all
    /// records before `high_watermark`. Skips the topic that the run deliberately configures to tolerate lost
    /// records, and brokers that are down or not registered.
    fn check_leader_candidates(&mut self, partition: TopicPartition, high_watermark: Offset) {
        let Some(partition_model) = self.env.oracle_state.partition(partition) else { return };
        let Some(state) = partition_model.state.as_ref().filter(|_| !partition_model.may_lose_records) else {
            return;
        };
        let mut result = Ok(());
        for broker in state.isr.iter().chain(&state.elr) {
            if let Some(log) = self.candidate_log(*broker, partition)
                && let Err(reason) = partition_model.check_log_prefix(log, high_watermark)
            {
                result =
                    Err(format!("{}: broker {broker} may be elected, but {reason}", partition_model.name));
            }
        }
        self.env.oracle_state.check("O7", result);
    }

    /// Returns the broker's log of `partition`, or `None` unless the broker is running under the registration
    /// that the controller has recorded.
    fn candidate_log(&self, broker: BrokerId, partition: TopicPartition) -> Option<&SimLog<StampedBatch>> {
        let node = self.nodes.get(node_of(broker))?;
        let is_counted =
            node.run_state != NodeRunState::Down && node.is_registered(&self.env.oracle_state.image);
        node.cell(partition).filter(|_| is_counted).map(|cell| cell.log())
    }

    /// Checks oracle O14 when an `acks=all` request is acknowledged: at least `min.insync.replicas` replicas,
    /// or all if there are fewer, must hold the records before `end`. A node that is recovering from a loss of
    /// data counts as holding them. Skips the topic that the run deliberately configures to tolerate lost
    /// records.
    fn check_ack(&mut self, partition: TopicPartition, end: Offset) {
        // Take the required number from the scenario, because the replica may have misread its settings.
        let copies_min = self.plan.min_isr;
        let Some(partition_model) = self
            .env
            .oracle_state
            .partition(partition)
            .filter(|partition_model| !partition_model.may_lose_records)
        else {
            return;
        };
        let replicas = partition_model.state.as_ref().map_or(1, |state| state.replicas.len());
        let copies = self.nodes.iter().filter(|node| {
            // The node had the records when it reported them. A power loss within the fault budget may have
            // destroyed them since.
            if self.is_recovering(node.index, node.losses.lost_power_at) {
                return true;
            }
            node.log(partition).is_some_and(|log| partition_model.check_log_prefix(log, end).is_ok())
        });
        let copies = copies.count();
        if copies < copies_min.min(replicas) {
            let message = format!(
                "{}: acks=all is acknowledged up to {end} with {copies} copies where {copies_min} are required",
                partition_model.name
            );
            self.env.oracle_state.report_violation("O14", message);
        }
    }
}
