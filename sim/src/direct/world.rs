//! The event loop of a run. It pops the next event, lets one node or client handle it, and then runs the
//! oracles on what that step recorded.

use super::clients::Client;
use super::env::{DiskMood, Env, Hook};
use super::faults::{Fault, FaultPlan};
use super::message::{Event, Message};
use super::mirror::Mirroring;
use super::network::Place;
use super::node::here::node_of;
use super::node::store::SimLog;
use super::node::{Node, Standing};
use super::queue::{MILLI, Time};
use highwater_core::batch::StampedBatch;
use highwater_core::ids::{BrokerId, DirectoryId, Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::quorum::VoterSet;
use highwater_tier::names::TOPICS;

/// Fault number `RESTART_FAULT_BASE - n` is not in the fault plan: it restarts the node with index `n` after
/// the node crashed or shut down on its own.
const RESTARTS: u32 = u32::MAX;

/// The interval at which the oracles check the backups in the object store.
const BACKUPS_LOOK: Time = 3300 * MILLI;

/// The complete state of a simulation run: the environment, nodes, clients and fault plan.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) env: Env,
    pub(crate) nodes: Vec<Node>,
    pub(crate) clients: Vec<Client>,
    pub(crate) plan: FaultPlan,
    /// The simulated mirror, or `None` if the run has no mirror.
    pub(crate) mirror: Option<Mirroring>,
    /// For each endpoint, the events that are deferred until that paused node or client resumes.
    waiting: Vec<Vec<Event>>,
    paused_clients: Vec<bool>,
    is_healed: bool,
}

impl World {
    pub(crate) fn new(env: Env, nodes: Vec<Node>, clients: Vec<Client>, plan: FaultPlan) -> Self {
        let places = nodes.len() + clients.len();
        let paused_clients = vec![false; clients.len()];
        let waiting = (0..places).map(|_| Vec::new()).collect();
        Self { env, nodes, clients, plan, mirror: None, waiting, paused_clients, is_healed: false }
    }

    /// Starts all nodes, and schedules the clients' first timers and all planned faults.
    pub(crate) fn begin(&mut self) {
        for node in &mut self.nodes {
            node.start(&mut self.env);
        }
        for client in &mut self.clients {
            let contact = client.contact();
            let after = MILLI * u64::from(contact.place);
            contact.alarm(&mut self.env, after);
        }
        for (number, fault) in self.plan.faults.iter().enumerate() {
            self.env.queue.push(fault.at_ms * MILLI, Event::Fault(number as u32));
        }
        if self.env.bucket.is_some() {
            self.env.queue.push(BACKUPS_LOOK, Event::LookAtBackups);
        }
        if self.mirror.is_some() {
            self.env.queue.push(MILLI, Event::Mirror);
        }
    }

    /// Processes events up to the time `until`. Returns `true` if that time was reached, and `false` if an
    /// oracle reported a violation or the queue became empty.
    pub(crate) fn run(&mut self, until: Time) -> bool {
        while self.env.truth.violation().is_none() {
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
                self.look();
            }
        }
        false
    }

    fn step(&mut self, event: Event) {
        match event {
            Event::Deliver { from, to, message } => self.deliver(from, to, message),
            Event::Node { node, life, due } => {
                let held = &mut self.nodes[node as usize];
                if held.life != life || held.standing == Standing::Down {
                    return;
                }
                if held.standing == Standing::Paused {
                    return self.waiting[node as usize].push(Event::Node { node, life, due });
                }
                self.env.trace.mix([self.env.now, 0x100 + u64::from(node)]);
                held.due(&mut self.env, due);
            }
            Event::Client { client, alarm } => {
                let place = client as usize;
                let number = place - self.nodes.len();
                if self.paused_clients[number] {
                    return self.waiting[place].push(Event::Client { client, alarm });
                }
                self.clients[number].awake(&mut self.env);
            }
            Event::Fault(number) => self.fault(number),
            Event::Mirror => {
                let mirror = self.mirror.as_mut().expect("the run has a mirror");
                mirror.take_turn(&mut self.env, &mut self.nodes);
            }
            Event::LookAtBackups => {
                self.look_at_backups();
                self.env.queue.push(self.env.now + BACKUPS_LOOK, Event::LookAtBackups);
            }
        }
    }

    fn deliver(&mut self, from: Place, to: Place, message: Message) {
        let place = to as usize;
        if let Some(node) = self.nodes.get_mut(place) {
            match node.standing {
                Standing::Down => return,
                Standing::Paused => return self.waiting[place].push(Event::Deliver { from, to, message }),
                Standing::Up => {}
            }
            self.env.totals.delivered += 1;
            self.env.trace.mix([self.env.now, u64::from(from) << 16 | u64::from(to)]);
            return node.receive(&mut self.env, from, message);
        }
        if self.paused_clients[place - self.nodes.len()] {
            return self.waiting[place].push(Event::Deliver { from, to, message });
        }
        self.env.totals.delivered += 1;
        self.env.trace.mix([self.env.now, u64::from(from) << 16 | u64::from(to)]);
        let client = &mut self.clients[place - self.nodes.len()];
        client.contact().heard(from);
        match message {
            Message::Response { id, body } => client.answered(&mut self.env, id, body),
            Message::Link { .. } => client.reset(&mut self.env, from),
            _ => unreachable!("nodes send no other messages to clients"),
        }
    }

    /// Resumes a paused node or client, and reschedules its deferred events for the current time, in their
    /// original order.
    pub(crate) fn resume(&mut self, place: usize) {
        match self.nodes.get_mut(place) {
            Some(node) if node.standing == Standing::Paused => node.standing = Standing::Up,
            Some(_) => return,
            None => self.paused_clients[place - self.nodes.len()] = false,
        }
        for event in std::mem::take(&mut self.waiting[place]) {
            self.env.queue.push(self.env.now, event);
        }
    }

    pub(crate) fn end_node(&mut self, node: usize, loses_power: bool) {
        if self.nodes[node].standing == Standing::Down {
            return;
        }
        let how = if loses_power { "loses power" } else { "is killed" };
        self.env.trace.tell(self.env.now, format_args!("node {}", node + 1), how);
        self.env.totals.crashes += 1;
        self.nodes[node].end(&mut self.env, loses_power);
        self.waiting[node].clear();
        if !loses_power {
            // The machine is still up, so it resets existing connections and refuses new ones.
            self.tell_links(node, false);
        }
    }

    pub(crate) fn start_node(&mut self, node: usize) {
        if self.nodes[node].standing == Standing::Down {
            self.env.trace.tell(self.env.now, format_args!("node {}", node + 1), "starts");
            self.nodes[node].start(&mut self.env);
            self.tell_links(node, true);
        }
    }

    /// Notifies all reachable nodes that the connection to `node` is up or down. Clients are notified only when
    /// it goes down.
    fn tell_links(&mut self, node: usize, is_up: bool) {
        for other in 0..self.nodes.len() as Place {
            let is_cut = self.env.network.is_cut(node as Place, other)
                || self.env.network.is_cut(other, node as Place);
            if usize::from(other) != node && !is_cut {
                let event =
                    Event::Deliver { from: node as Place, to: other, message: Message::Link { is_up } };
                self.env.queue.push(self.env.now + 2 * MILLI, event);
            }
        }
        for client in self.nodes.len()..self.waiting.len() {
            if !is_up {
                let message = Message::Link { is_up };
                let event = Event::Deliver { from: node as Place, to: client as Place, message };
                self.env.queue.push(self.env.now + 2 * MILLI, event);
            }
        }
    }

    fn fault(&mut self, number: u32) {
        self.env.trace.mix([self.env.now, 0x200 + u64::from(number)]);
        let Some(planned) = self.plan.faults.get(number as usize) else {
            return self.start_node((RESTARTS - number) as usize);
        };
        if self.is_healed {
            return;
        }
        let fault = planned.fault.clone();
        self.env.trace.tell(self.env.now, "fault", format_args!("{fault:?}"));
        self.env.totals.faults += 1;
        self.inject(&fault);
    }

    fn inject(&mut self, fault: &Fault) {
        match *fault {
            Fault::EmptyDisk { node } => self.lose_disk(node - 1),
            Fault::Kill { node } => {
                if self.may_end(node - 1, false) {
                    self.end_node(node - 1, false);
                }
            }
            Fault::PowerCut { node } => {
                if self.may_end(node - 1, true) {
                    self.end_node(node - 1, true);
                }
            }
            Fault::DieAfter { node, operations, loses_power } => {
                let node = node - 1;
                if self.nodes[node].standing == Standing::Up && self.may_end(node, loses_power) {
                    self.nodes[node].dies_without_power = loses_power;
                    self.env.disks[node].fuse = Some(operations.max(1));
                }
            }
            Fault::FlushError { node } => {
                if self.may_end(node - 1, true) {
                    self.nodes[node - 1].dies_without_power = true;
                    self.env.disks[node - 1].flush_fails = true;
                }
            }
            Fault::LogError { node } => {
                if self.nodes[node - 1].standing == Standing::Up && self.may_end(node - 1, false) {
                    self.env.disks[node - 1].log_fails = true;
                }
            }
            Fault::CorruptLog { node, log } => self.corrupt_log(node - 1, log),
            Fault::DamageLog { node, log } => self.damage_log(node - 1, log),
            Fault::Stop { node } => {
                if self.nodes[node - 1].standing == Standing::Up {
                    self.nodes[node - 1].shut_down(&mut self.env);
                }
            }
            Fault::Start { node } => self.start_node(node - 1),
            Fault::Pause { node } => {
                let node = &mut self.nodes[node - 1];
                if node.standing == Standing::Up {
                    node.standing = Standing::Paused;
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
                self.env.network.set_cut(from as Place - 1, to as Place - 1, is_cut);
            }
            Fault::Isolate { node, is_cut } => {
                let node = node as Place - 1;
                for other in (0..self.nodes.len() as Place).filter(|other| *other != node) {
                    self.env.network.set_cut(node, other, is_cut);
                    self.env.network.set_cut(other, node, is_cut);
                }
            }
            Fault::SetClock { node, ahead_ms } => self.env.clock_errors_ms[node - 1] = ahead_ms,
            Fault::SlowLinks { node, factor } => self.env.network.set_slow(node - 1, factor.max(1)),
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
            Fault::TakeObject { object } => drop(store.take_away(TOPICS, object)),
            _ => store.put_back(),
        }
    }

    /// Kills a client permanently, if its kind allows that. The last member of the share group survives, to
    /// finish the remaining records. The shared group-member and transaction workloads simulate their own
    /// client deaths, because both drivers run them.
    fn kill_client(&mut self, client: usize) {
        let sharers = self.clients.iter().filter(|client| matches!(client, Client::Sharer(_))).count();
        let Some(client) = self.clients.get_mut(client) else { return };
        let may_die = match client {
            Client::Member(_) => true,
            Client::Sharer(_) => sharers > 1,
            Client::Producer(_) | Client::Consumer(_) => self.plan.kills_any_client,
            Client::Operator(_)
            | Client::Archivist(_)
            | Client::Transactor(_)
            | Client::Migrant(_)
            | Client::Registrant(_)
            | Client::Dead(_) => false,
        };
        if may_die {
            *client = Client::Dead(client.contact().clone());
        }
    }

    /// Ends all faults: starts and resumes every node, restores all links, clocks and disks, and lets the
    /// clients wind down.
    pub(crate) fn heal(&mut self) {
        self.env.trace.tell(self.env.now, "run", "all faults end");
        self.is_healed = true;
        self.env.truth.transactions.is_calm = true;
        self.env.truth.migrants.is_calm = true;
        self.env.truth.schemas.is_calm = true;
        self.env.network.heal();
        self.calm_store();
        self.env.clock_errors_ms.fill(0);
        for disk in &mut self.env.disks {
            *disk = DiskMood::default();
        }
        for node in 0..self.nodes.len() {
            if self.nodes[node].has_failed_log() {
                // The operator repairs the disk and restarts the node.
                self.end_node(node, false);
            }
            self.start_node(node);
        }
        for place in 0..self.waiting.len() {
            self.resume(place);
        }
        for client in &mut self.clients {
            client.settle_down();
        }
    }

    /// Handles the hooks that the last step recorded: runs the matching oracles, and takes down nodes that
    /// crashed or stopped.
    fn look(&mut self) {
        let mut hooks = std::mem::take(&mut self.env.hooks);
        for hook in hooks.drain(..) {
            match hook {
                Hook::Died { node } => {
                    let loses_power = self.nodes[node].dies_without_power && self.may_end(node, true);
                    self.end_node(node, loses_power);
                    let back = self.env.now + 300 * MILLI;
                    self.env.queue.push(back, Event::Fault(RESTARTS - node as u32));
                }
                Hook::Stopped { node } => {
                    self.env.trace.tell(
                        self.env.now,
                        format_args!("node {}", node + 1),
                        "has shut down cleanly",
                    );
                    // A clean shutdown flushes everything, so a power loss would make no difference.
                    self.end_node(node, false);
                    let back = self.env.now + 500 * MILLI;
                    self.env.queue.push(back, Event::Fault(RESTARTS - node as u32));
                }
                Hook::ControllerChanged { node } => {
                    let is_active = self.nodes[node].meta().is_some_and(|meta| meta.quorum().is_active());
                    let what =
                        if is_active { "is the active controller" } else { "is no longer the active controller" };
                    self.env.trace.tell(self.env.now, format_args!("node {}", node + 1), what);
                }
                Hook::MetadataCommitted { node, through, is_first } => {
                    self.look_at_metadata(node, through, is_first);
                }
                Hook::Truncated { node, partition } => self.look_at_truncation(node, partition),
                Hook::LeftDisk { node, partition, to } => self.env.truth.left_disk(partition, node, to),
                Hook::Deleted { partition, before } => self.env.truth.deleted(partition, before),
                Hook::Led { node, partition } => self.look_at_leader(node, partition),
                Hook::Committed { node, partition } => self.look_at_commit(node, partition),
                Hook::Acked { partition, end } => self.look_at_ack(partition, end),
                Hook::MirrorAcked { writer, sequence, offset } => {
                    let mirror = self.mirror.as_mut().expect("the run has a mirror");
                    mirror.acknowledged(&mut self.env, writer, sequence, offset);
                }
                Hook::Loaded { node, partition } => {
                    if let Some(cell) = self.nodes[node].cell(partition) {
                        let verdict = super::oracles::check::coordinators_match_log(cell);
                        self.env.truth.judge("O24", verdict);
                        let verdict = super::oracles::check::coordinator_has_all(cell, &self.env.truth);
                        self.env.truth.judge("O24", verdict);
                    }
                }
            }
        }
        // Oracles have no side effects, so the loop added no hooks and the buffer can be reused.
        self.env.hooks = hooks;
    }

    fn look_at_leader(&mut self, node: usize, partition: TopicPartition) {
        self.env.totals.elections += 1;
        let Some(cell) = self.nodes[node].cell(partition) else { return };
        let Some(epoch) = cell.replica().leader_epoch() else { return };
        let broker = super::node::here::broker_of(node);
        if !self.env.truth.is_checking {
            return;
        }
        self.env.truth.led(partition, epoch, broker, cell.log());
        let verdict = super::oracles::check::epochs_match_scan(cell);
        self.env.truth.judge("O11", verdict);
        let verdict = super::oracles::check::producers_match_scan(cell, &self.env.truth.image);
        self.env.truth.judge("O15", verdict);
        super::oracles::tiers::judge_leader(&mut self.env.truth, cell);
        let who = format!("node {}", node + 1);
        if let Some(known) = self.env.truth.partition(partition) {
            let name = known.name.clone();
            let at = cell.replica().log_end();
            self.env.trace.tell(self.env.now, who, format_args!("leads {name} in epoch {epoch} from {at}"));
        }
    }

    /// Checks O39: all replicas of the metadata log agree on the committed records, and a majority of the
    /// voters have flushed them. Then adopts the node's metadata image as the ground truth, if it is newer.
    fn look_at_metadata(&mut self, node: usize, through: Offset, is_first: bool) {
        let broker = super::node::here::broker_of(node);
        let Some(meta) = self.nodes[node].meta() else { return };
        if self.env.truth.is_checking && is_first {
            let holds = |id: BrokerId, directory: DirectoryId| {
                let disk = self.nodes.get(node_of(id)).map(Node::meta_disk);
                disk.is_some_and(|disk| disk.directory_id() == directory && disk.log().flushed() >= through)
            };
            // A voter set takes effect when it is appended, also for earlier records. But a set that this same
            // step appended after the commit does not apply yet.
            let sets = [meta.quorum().voters_at(through), meta.quorum().voters()];
            let holding =
                |set: &VoterSet| set.iter().filter(|(id, voter)| holds(*id, voter.directory_id)).count();
            if sets.iter().all(|set| holding(set) < set.majority()) {
                let counts = sets.map(|set| format!("{} of {} disks", holding(set), set.len()));
                let what = format!(
                    "metadata before {through} are committed by node {broker} with {}, or {} of its last voters",
                    counts[0], counts[1]
                );
                self.env.truth.complain("O39", what);
            }
        }
        if meta.image().offset() > self.env.truth.image.offset() {
            let image = meta.image().clone();
            self.look_at_deletions();
            let before = self.env.truth.image.clone();
            self.env.truth.learn(&image);
            if let Some(bucket) = self.env.bucket.as_ref().filter(|_| self.env.truth.is_checking) {
                self.env.truth.look_at_pointers(bucket.store.lock().objects(), &before);
            }
            self.look_at_states(&image);
        }
    }

    /// Checks the partition states that changed in `image`: each committed state is consistent (O9, O38), and
    /// each leader counts every replica that may be elected (O10).
    fn look_at_states(&mut self, image: &MetadataImage) {
        if !self.env.truth.is_checking {
            return;
        }
        self.nodes.iter().for_each(|node| node.judge_registration(&mut self.env));
        for (partition, state) in super::oracles::check::changed_states(&self.env.truth, image) {
            let verdict = super::oracles::check::state_makes_sense(image, partition, &state);
            self.env.truth.judge("O9", verdict);
            let leader = state.leader.and_then(|leader| self.nodes.get(node_of(leader)));
            let cell = leader.and_then(|node| node.cell(partition));
            if let Some(cell) = cell {
                let verdict = super::oracles::check::leader_counts_everyone(cell, &state);
                self.env.truth.judge("O10", verdict);
            }
            if let Some(known) = self.env.truth.partitions.get_mut(&partition) {
                known.state = Some(state);
                let to = known.high_watermark();
                self.look_at_candidates(partition, to);
            }
        }
    }

    fn look_at_truncation(&mut self, node: usize, partition: TopicPartition) {
        let Some(cell) = self.nodes[node].cell(partition).filter(|_| self.env.truth.is_checking) else {
            return;
        };
        let verdicts = [
            ("O11", super::oracles::check::epochs_match_scan(cell)),
            ("O15", super::oracles::check::producers_match_scan(cell, &self.env.truth.image)),
        ];
        for (oracle, verdict) in verdicts {
            self.env.truth.judge(oracle, verdict);
        }
        if let Some(known) = self.env.truth.partition(partition) {
            let to = known.high_watermark();
            self.look_at_candidates(partition, to);
        }
    }

    fn look_at_commit(&mut self, node: usize, partition: TopicPartition) {
        let Some(cell) = self.nodes[node].cell(partition) else { return };
        let to = cell.replica().high_watermark();
        let broker = super::node::here::broker_of(node);
        let now = self.env.right_clock().mono;
        self.env.truth.committed(partition, broker, cell.log(), to);
        self.env.truth.look_at_protocol(partition, now);
        self.look_at_candidates(partition, to);
    }

    /// Checks O7: every replica that the controller may elect, from the ISR or the ELR, holds all committed
    /// records.
    fn look_at_candidates(&mut self, partition: TopicPartition, to: Offset) {
        let Some(known) = self.env.truth.partition(partition) else { return };
        let Some(state) = known.state.as_ref().filter(|_| !known.is_excused) else { return };
        let mut verdict = Ok(());
        for broker in state.isr.iter().chain(&state.elr) {
            if let Some(log) = self.candidate_log(*broker, partition)
                && let Err(why) = known.holds_all(log, to)
            {
                verdict = Err(format!("{}: broker {broker} may be elected, but {why}", known.name));
            }
        }
        self.env.truth.judge("O7", verdict);
    }

    /// Returns the broker's log of `partition`, or `None` unless the broker is running under the registration
    /// that the controller has recorded.
    fn candidate_log(&self, broker: BrokerId, partition: TopicPartition) -> Option<&SimLog<StampedBatch>> {
        let node = self.nodes.get(node_of(broker))?;
        let is_counted = node.standing != Standing::Down && node.is_registered(&self.env.truth.image);
        node.cell(partition).filter(|_| is_counted).map(|cell| cell.log())
    }

    /// Checks O14: when an acks=all request is acknowledged, enough replicas hold the records before `end`.
    fn look_at_ack(&mut self, partition: TopicPartition, end: Offset) {
        // Take the required number from the scenario, because the replica may have misread its settings.
        let copies_min = self.plan.min_isr;
        let Some(known) = self.env.truth.partition(partition).filter(|known| !known.is_excused) else {
            return;
        };
        let replicas = known.state.as_ref().map_or(1, |state| state.replicas.len());
        let copies = self.nodes.iter().filter(|node| {
            // The node had the records when it reported them. A power loss within the fault budget may have
            // destroyed them since.
            if self.is_weak(node.index, node.losses.lost_power_at) {
                return true;
            }
            node.log(partition).is_some_and(|log| known.holds_all(log, end).is_ok())
        });
        let copies = copies.count();
        if copies < copies_min.min(replicas) {
            let what = format!(
                "{}: acks=all is acknowledged up to {end} with {copies} copies where {copies_min} are required",
                known.name
            );
            self.env.truth.complain("O14", what);
        }
    }
}
