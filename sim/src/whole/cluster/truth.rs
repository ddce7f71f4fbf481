//! The ground truth of a cluster, as the harness observes it from outside the nodes: what was committed, and
//! which node led in each epoch. The cluster-wide oracles check the nodes against it.

use crate::shared::check::dump::LogDump;
use crate::shared::check::log;
use crate::shared::check::metadata::KnownTopics;
use crate::shared::check::quorum::{self, QuorumLedger, QuorumView};
use crate::shared::check::replication::{self, ReplicaView};
use crate::shared::check::sharing::Reign;
use crate::shared::check::{coordinator, lease, metadata, records};
use crate::whole::client::World;
use crate::whole::history::PartitionKey;
use crate::whole::machine::{self, Machine};
use highwater_broker::node::Node;
use highwater_broker::partition::Partition;
use highwater_core::coordinator::internal_topics::SHARE_STATE_TOPIC;
use highwater_core::coordinator::share_state::{ShareKey, ShareStateCoordinator};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{
    BrokerState, ConfigResource, METADATA_TOPIC, MetadataImage, PartitionState, is_internal,
};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::PointerKind;
use highwater_protocol::Uuid;
use std::sync::Arc;

/// The group coordinators' topic. It is compacted, so one replica may lack batches that another still has.
const COMPACTED: &str = "__consumer_offsets";

/// A placeholder node id for an epoch in which no node may lead.
const NOBODY: i32 = -1;

/// The number of metadata records between two checks that the metadata image equals its snapshot.
const RECORDS_BETWEEN_SNAPSHOTS: i64 = 25;

/// The harness's own record of a cluster's committed offsets, leaders and metadata, against which the oracles
/// check the nodes.
#[derive(Debug, Default)]
pub(crate) struct Truth {
    /// For each partition, the largest high watermark that any leader has had.
    committed: SortedMap<PartitionKey, i64>,
    /// The node that led each partition in each leader epoch.
    leaders: SortedMap<(PartitionKey, i32), i32>,
    /// For each broker, the metadata offset at which its newest broker epoch was observed, and that epoch.
    broker_epochs: SortedMap<BrokerId, (Offset, i64)>,
    /// Each node's metadata image at the previous poll. An image is immutable, so it is checked only once.
    judged: SortedMap<i32, Arc<MetadataImage>>,
    topics: KnownTopics,
    quorum: QuorumLedger,
    /// The newest leader epoch persisted for each share partition, keyed by the share partition and its
    /// coordinator's epoch.
    claims: SortedMap<(ShareKey, Option<LeaderEpoch>), LeaderEpoch>,
    /// The end offset of the metadata log when each incarnation started, keyed by incarnation id. A new process
    /// does not know how much of that log is flushed.
    inherited: SortedMap<[u8; 8], i64>,
    /// The end offset of each coordinator's log when its state was last compared with a reload, keyed by
    /// partition and leader epoch.
    audited: SortedMap<(PartitionKey, i32), i64>,
    /// The newest metadata image that any node has applied so far. The nodes that applied it may be down, and
    /// the running nodes may lag.
    newest: Option<Arc<MetadataImage>>,
    /// The metadata image that was last compared with its snapshot.
    snapshotted: Arc<MetadataImage>,
    /// The incarnation id of each node at the previous poll.
    incarnations: SortedMap<i32, [u8; 8]>,
    /// The logs that were corrupted at the previous poll, and those that have not rejoined the ISR since their
    /// corruption.
    damaged: SortedSet<(i32, PartitionKey)>,
}

/// One poll's observation of a partition: its topic name, and its replicas on running nodes whose disk is not
/// frozen.
struct Seen {
    topic: Arc<str>,
    views: Vec<ReplicaView>,
    /// Whether the partition is allowed to lose committed records, for example through an unclean election.
    is_expendable: bool,
}

fn key(partition: &Partition) -> PartitionKey {
    (Uuid(partition.id().topic_id.0), partition.id().partition.0)
}

/// Returns the machines whose node is running and whose disk is not frozen, each with its node.
fn sound(machines: &[Machine]) -> impl Iterator<Item = (&Machine, &Arc<Node>)> {
    let running = machines.iter().filter(|machine| !machine.disk().is_frozen());
    running.filter_map(|machine| Some((machine, machine.node()?)))
}

/// Returns the newest metadata image among the running nodes.
pub(crate) fn newest_image(machines: &[Machine]) -> Option<Arc<MetadataImage>> {
    sound(machines).map(|(_, node)| node.image()).max_by_key(|image| image.offset())
}

/// Whether the machine's current incarnation is registered and active, so that it may lead. A crashed broker
/// stays active in the metadata until its session expires, but does not count as active here.
pub(crate) fn is_active(machine: &Machine, image: &MetadataImage) -> bool {
    machine.node().is_some()
        && image.broker(BrokerId(machine.id())).is_some_and(|registration| {
            registration.incarnation.ends_with(&machine.incarnation())
                && registration.state == BrokerState::Active
        })
}

/// Whether every partition with `node` in its ISR or ELR has another in-sync replica whose current incarnation
/// is active.
pub(crate) fn has_others(machines: &[Machine], image: &MetadataImage, node: i32) -> bool {
    let is_running = |broker: &BrokerId| machines.iter().any(|m| m.id() == broker.0 && is_active(m, image));
    let is_other = |broker: &BrokerId| broker.0 != node && is_running(broker);
    let states = image.topics().flat_map(|topic| topic.partitions.iter().map(|(_, state)| state));
    let counts = |members: &[BrokerId]| members.contains(&BrokerId(node));
    states
        .filter(|state| counts(&state.isr) || counts(&state.elr))
        .all(|state| state.isr.iter().any(is_other))
}

impl Truth {
    /// Checks the state of all replicas against each other, without reading their records (O5, O7 to O10, O12
    /// to O14, O25, O37 to O39). Cheap enough to run every few simulated milliseconds.
    pub(crate) fn look(&mut self, world: &World, machines: &[Machine], min_isr: usize) {
        let seen = see(world, machines);
        // Forget the committed offsets of partitions that are allowed to lose records.
        self.committed.retain(|key, _| seen.get(key).is_none_or(|seen| !seen.is_expendable));
        for (key, Seen { topic, views, is_expendable }) in &seen {
            let mut history = world.history();
            for view in views {
                history.judge("O13", replication::bounds_are_in_order(topic, view));
                history.judge("O8", replication::one_leader_per_epoch(topic, *key, view, &mut self.leaders));
                history
                    .judge("O44", replication::follower_holds_what_it_tells(topic, view, world.is_durable));
                if view.leads_in.is_some() && !is_expendable {
                    let committed = self.committed.entry(*key).or_default();
                    *committed = (*committed).max(view.high_watermark);
                }
            }
        }
        self.look_at_metadata(world, machines, min_isr);
        self.look_at_quorum(world, machines);
        self.newest =
            newest_image(machines).into_iter().chain(self.newest.take()).max_by_key(|image| image.offset());
        self.look_at_coordinators(world, machines);
        self.look_at_claims(world, machines);
        self.audit_other_coordinators(world, machines, &seen);
        if let Some(image) = self.newest.clone() {
            world.history().coordinator_count =
                image.topic(COMPACTED).map_or(0, |topic| topic.partition_count());
            self.look_at_members(world, machines, &image, &seen, min_isr);
            note_leaders(world, machines, &image);
            if image.offset() >= self.snapshotted.offset().plus(RECORDS_BETWEEN_SNAPSHOTS) {
                let before = std::mem::replace(&mut self.snapshotted, image.clone());
                world.history().judge("O37", metadata::snapshot_and_difference_are_whole(&before, &image));
            }
            look_at_leases(world, machines, &image);
        }
        let incarnations = machines.iter().map(|machine| (machine.id(), machine.incarnation())).collect();
        let before = std::mem::replace(&mut self.incarnations, incarnations);
        let is_refilled = |(node, key): &(i32, PartitionKey)| {
            let state = self.newest.as_ref().and_then(|image| state_of(image, *key));
            state.is_none_or(|state| state.isr.contains(&BrokerId(*node)))
        };
        let damaged = std::mem::replace(&mut self.damaged, world.history().damaged.clone());
        self.damaged.extend(damaged.iter().filter(|log| !is_refilled(log)));
        look_at_acks(world, machines, &seen, &before, &damaged, min_isr);
    }

    /// Returns the newest metadata image that any node has applied so far.
    pub(crate) fn newest(&self) -> Option<&MetadataImage> {
        self.newest.as_deref()
    }

    /// Notifies the oracles that a topic will be deleted and then restored under the same id.
    pub(crate) fn expect_restore(&mut self, topic: Uuid) {
        self.topics.restored.insert(TopicId(topic.0));
    }

    fn look_at_metadata(&mut self, world: &World, machines: &[Machine], min_isr: usize) {
        let images: Vec<_> = sound(machines).map(|(machine, node)| (machine.id(), node.image())).collect();
        for (node, image) in &images {
            let before = self.judged.insert(*node, image.clone());
            if before.is_some_and(|before| Arc::ptr_eq(&before, image)) {
                continue;
            }
            let mut history = world.history();
            history.judge("O38", metadata::brokers_are_sound(*node, image, &mut self.broker_epochs));
            history.judge("O12", metadata::topic_ids_are_used_once(image, &mut self.topics));
            for topic in image.topics() {
                let min_isr = min_isr_of(image, topic.id, min_isr);
                for (index, state) in topic.partitions.iter() {
                    let id = TopicPartition { topic_id: topic.id, partition: *index };
                    history.judge("O9", replication::isr_can_serve(&topic.name, image, id, state));
                    let min_isr = min_isr.min(state.replicas.len());
                    history.judge("O9", replication::isr_is_sound(&topic.name, state, min_isr));
                }
            }
            for (other, other_image) in images.iter().filter(|(other, _)| other != node) {
                history.judge("O37", metadata::images_are_equal((*node, image), (*other, other_image)));
            }
        }
    }

    /// O39: checks the metadata quorum's state, without reading the contents of its logs.
    fn look_at_quorum(&mut self, world: &World, machines: &[Machine]) {
        let view = |(machine, node): (&Machine, &Arc<Node>)| {
            let view = QuorumView::of(node)?;
            let inherited = *self.inherited.entry(machine.incarnation()).or_insert(view.end);
            Some(QuorumView { durable: view.durable.max(inherited), ..view })
        };
        let views: Vec<_> = sound(machines).filter_map(view).collect();
        let mut history = world.history();
        for view in &views {
            history.judge("O39", self.quorum.learn(view));
            history.judge("O39", quorum::majority_holds(view, &views));
        }
    }

    /// Returns the newest quorum epoch in which any node has led or voted. An epoch with split votes has no
    /// leader but still counts.
    pub(crate) fn quorum_epoch(&self, machines: &[Machine]) -> i32 {
        let heard_of = sound(machines).filter_map(|(_, node)| node.controller().epoch());
        heard_of.map(|epoch| epoch.0).fold(self.quorum.newest_epoch(), i32::max)
    }

    /// Records the leaders of the group coordinators' partitions (O8) and audits their state (O24). Checks that
    /// each acknowledged commit came from the current coordinator (O25).
    fn look_at_coordinators(&mut self, world: &World, machines: &[Machine]) {
        let mut history = world.history();
        let mut keys = SortedMap::new();
        for (machine, node) in sound(machines) {
            for partition in node.partition_table().all().iter().filter(|p| &**p.topic() == COMPACTED) {
                keys.insert(partition.id().partition.0, key(partition));
                let Some(view) = ReplicaView::of(machine.id(), partition) else { continue };
                let verdict =
                    replication::one_leader_per_epoch(COMPACTED, key(partition), &view, &mut self.leaders);
                history.judge("O8", verdict);
                if let Some(epoch) = view.leads_in {
                    let newest = history.coordinators.entry(partition.id().partition.0).or_insert(epoch);
                    *newest = epoch.max(*newest);
                    if self.audited.insert((key(partition), epoch), view.end) != Some(view.end) {
                        let verdict = partition.inspect_coordinators(|coordinators, _| coordinators.audit());
                        history.judge("O24", verdict.unwrap_or(Ok(())));
                    }
                }
            }
        }
        for commit in std::mem::take(&mut history.fresh_commits) {
            let Some(key) = keys.get(&commit.partition) else { continue };
            let of_key = self.leaders.range((*key, 0)..=(*key, i32::MAX));
            let mut leaders: SortedMap<i32, i32> =
                of_key.map(|((_, epoch), leader)| (*epoch, *leader)).collect();
            // A leader that was elected and replaced between two polls is known only from the metadata.
            if let Some(state) = self.newest.as_deref().and_then(|image| state_of(image, *key)) {
                let elected = state.leader.map_or(NOBODY, |leader| leader.0);
                leaders.entry(state.leader_epoch.0).or_insert(elected);
            }
            history.judge("O25", coordinator::commit_is_of_current_coordinator(commit, &leaders));
        }
    }

    /// O24: audits the state of the transaction and share coordinators whenever their logs have changed.
    fn audit_other_coordinators(
        &mut self,
        world: &World,
        machines: &[Machine],
        seen: &SortedMap<PartitionKey, Seen>,
    ) {
        for (key, Seen { views, .. }) in seen.iter().filter(|(_, seen)| is_internal(&seen.topic)) {
            for view in views {
                let Some(epoch) = view.leads_in else { continue };
                if self.audited.insert((*key, epoch), view.end) == Some(view.end) {
                    continue;
                }
                let node = machines.iter().find(|machine| machine.id() == view.node).and_then(Machine::node);
                let Some(partition) = node.and_then(|node| node.partition_table().get(id_of(*key))) else {
                    continue;
                };
                let verdict = partition.inspect_coordinators(|coordinators, _| coordinators.audit());
                world.history().judge("O24", verdict.unwrap_or(Ok(())));
            }
        }
    }

    /// O8: checks that the persisted leader epoch of a share partition never decreases (SH-03).
    fn look_at_claims(&mut self, world: &World, machines: &[Machine]) {
        let Some(topic) = self.newest.as_ref().and_then(|image| image.topic(SHARE_STATE_TOPIC)) else {
            return;
        };
        let ids = || {
            topic.partitions.iter().map(|(index, _)| TopicPartition { topic_id: topic.id, partition: *index })
        };
        for partition in
            sound(machines).flat_map(|(_, node)| ids().filter_map(|id| node.partition_table().get(id)))
        {
            // Another check reports a broken cell.
            let _ = partition.inspect_coordinators(|coordinators, _| {
                let Some(shard) =
                    coordinators.get::<ShareStateCoordinator>().filter(|shard| shard.is_settled())
                else {
                    return;
                };
                for (key, kept) in shard.durable().into_iter().flatten() {
                    let epoch = kept.leader_epoch;
                    if let Some(before) = self
                        .claims
                        .insert((key.clone(), shard.leads_in()), epoch)
                        .filter(|before| *before > epoch)
                    {
                        world.history().complain(
                            "O8",
                            format_args!("{key:?} is claimed in leader epoch {epoch} after {before}"),
                        );
                    }
                }
            });
        }
    }

    fn look_at_members(
        &self,
        world: &World,
        machines: &[Machine],
        image: &MetadataImage,
        seen: &SortedMap<PartitionKey, Seen>,
        min_isr: usize,
    ) {
        let active: Vec<i32> = machines.iter().filter(|m| is_active(m, image)).map(Machine::id).collect();
        let mut history = world.history();
        for (key, Seen { topic, views, .. }) in seen {
            let Some(state) = state_of(image, *key) else { continue };
            let min_isr = min_isr_of(image, TopicId(key.0.0), min_isr);
            for view in views.iter().filter(|view| view.is_online) {
                let verdict = replication::leader_waits_for_all(topic, view, state, min_isr);
                history.judge("O10", verdict);
            }
            let Some(committed) = self.committed.get(key) else { continue };
            // A restored partition starts with empty in-sync replicas. The replica that becomes leader first
            // downloads these records from the store.
            let pointer = image.pointer(id_of(*key)).filter(|pointer| pointer.kind != PointerKind::Saved);
            if image.restored_generation() > 0 && pointer.is_some_and(|pointer| *committed <= pointer.end.0) {
                continue;
            }
            for view in views {
                let member = BrokerId(view.node);
                let is_member = state.isr.contains(&member) || state.elr.contains(&member);
                if is_member && active.contains(&view.node) && view.is_online {
                    history.judge("O7", replication::member_is_complete(topic, view, *committed));
                }
            }
        }
    }

    /// Compares the records of all replicas, and checks the leaders' logs against the responses that clients
    /// received (O1, O2, O3, O4, O6, O11, O13, O15, O16, O17, O24, O39, O45, O46).
    pub(crate) fn compare(&self, world: &World, machines: &[Machine]) {
        let mut dumps: SortedMap<PartitionKey, Vec<(ReplicaView, LogDump)>> = SortedMap::new();
        let mut metadata_logs: Vec<(ReplicaView, LogDump)> = Vec::new();
        for (machine, node) in sound(machines) {
            let logs = machine::check_node(world, node, machine.logs());
            if machine.has_failed_log() && !machine.disk().excuses_failed_logs() {
                let what = format_args!("a log of node {} has failed, although its disk has not", machine.id());
                world.history().complain("O45", what);
            }
            self.compare_changes_of_voters(world, node);
            match node
                .controller()
                .inspect(|quorum, log| (quorum.high_watermark(), machine.logs().dump_metadata(log)))
            {
                Some((committed, Ok(dump))) => {
                    metadata_logs.push((ReplicaView::of_log(machine.id(), committed.0, &dump), dump));
                }
                Some((_, Err(what))) => world.history().complain("O41", what),
                None => {}
            }
            for (partition, dump) in logs {
                let view = ReplicaView::of(machine.id(), &partition);
                let Some(view) = view.filter(|view| view.is_online) else { continue };
                match dump {
                    Ok(dump) => {
                        let verdict = partition.inspect(|replica, _| {
                            replication::epochs_match_scan(partition.topic(), machine.id(), replica, &dump)
                        });
                        world.history().judge("O11", verdict.unwrap_or(Ok(())));
                        if view.leads_in.is_some() {
                            let verdict = log::reads_match_scan(
                                partition.topic(),
                                &dump,
                                view.high_watermark,
                                |offset| log::read_as_client(&partition, offset),
                            );
                            world.history().judge("O16", verdict);
                        }
                        let whole = with_cold_records(world, node, &partition, dump);
                        dumps.entry(key(&partition)).or_default().push((view, whole));
                    }
                    Err(what) => world.history().complain("O41", what),
                }
            }
        }
        for (key, replicas) in &dumps {
            self.compare_replicas(world, *key, replicas);
        }
        for (at, (view, dump)) in metadata_logs.iter().enumerate() {
            for (other, other_dump) in &metadata_logs[..at] {
                let verdict = replication::logs_match(METADATA_TOPIC, (view, dump), (other, other_dump));
                world.history().judge("O39", verdict);
            }
        }
    }

    fn compare_changes_of_voters(&self, world: &World, node: &Node) {
        let Some(looked) = quorum::open_changes(node) else { return };
        let verdict =
            looked.and_then(|(epoch, changes)| self.quorum.one_change_of_voters(node.id(), epoch, &changes));
        world.history().judge("O39", verdict);
    }

    fn compare_replicas(&self, world: &World, key: PartitionKey, replicas: &[(ReplicaView, LogDump)]) {
        let mut history = world.history();
        let Some(known) = history.partitions.remove(&key) else { return };
        let is_over_budget = history.is_over_budget;
        for (at, (view, dump)) in replicas.iter().enumerate() {
            for (other, other_dump) in &replicas[..at] {
                // After an unclean election, committed records may be lost. Batches with the same offset and
                // epoch must still be equal.
                let seen = |view: &ReplicaView| match is_over_budget || known.is_expendable {
                    true => ReplicaView { high_watermark: 0, ..view.clone() },
                    false => view.clone(),
                };
                let (one, other) = ((&seen(view), dump), (&seen(other), other_dump));
                history.judge("O6", replication::logs_match(&known.topic, one, other));
            }
        }
        // A deposed leader that does not know it yet may have records that no other replica has. Only the log
        // of the newest epoch's leader counts, so check nothing until that leader has taken over.
        let epoch = self.newest.as_ref().and_then(|image| Some(state_of(image, key)?.leader_epoch.0));
        let leader = replicas.iter().find(|(view, _)| view.leads_in == epoch && epoch.is_some());
        if let Some((_, dump)) = leader
            && !is_over_budget
        {
            history.judge("O1", records::acked_records_stay(&known, dump));
            history.judge("O2", records::seen_records_stay(&known, dump));
            history.judge("O13", records::deleted_records_stay_away(&known, dump));
        }
        history.partitions.insert(key, known);
    }
}

/// Returns a replica's complete log, including its cold records. O74: once the replica has loaded its producer
/// snapshot, its leader epochs and producer state must match the complete log.
fn with_cold_records(world: &World, node: &Node, partition: &Partition, local: LogDump) -> LogDump {
    let Some(store) = world.store() else { return local };
    let image = node.image();
    let node = node.id().0;
    let (whole, topic) = (store.whole_log(world, partition, &local), partition.topic());
    let verdict = partition.inspect(|replica, _| {
        if whole.start == local.start
            || replica.border_end().is_none()
            || local.start != replica.local_start().0
        {
            return Ok(());
        }
        replication::epochs_match_scan(topic, node, replica, &whole)?;
        log::producers_match_whole_log(topic, replica, &whole, &image)
            .map_err(|what| format!("node {node}: {what}"))
    });
    world.history().judge("O74", verdict.unwrap_or(Ok(())));
    whole
}

fn see(world: &World, machines: &[Machine]) -> SortedMap<PartitionKey, Seen> {
    let history = world.history();
    let mut seen: SortedMap<PartitionKey, Seen> = SortedMap::new();
    for (machine, node) in sound(machines) {
        for partition in
            node.partition_table().all().iter().filter(|partition| &**partition.topic() != COMPACTED)
        {
            let Some(view) = ReplicaView::of(machine.id(), partition) else { continue };
            let topic = || Seen {
                topic: partition.topic().clone(),
                views: Vec::new(),
                is_expendable: history.may_lose_records(key(partition)),
            };
            seen.entry(key(partition)).or_insert_with(topic).views.push(view);
        }
    }
    seen
}

/// O48: checks that no fenced broker holds a lease. Reports a violation only if all nodes are running and none
/// has metadata beyond `image`, because the controller may have granted the lease based on newer records.
fn look_at_leases(world: &World, machines: &[Machine], image: &MetadataImage) {
    let has_no_more =
        |node: &Arc<Node>| node.controller().inspect(|quorum, _| quorum.log_end()) <= Some(image.offset());
    for (_, node) in sound(machines).filter(|(_, node)| node.membership().holds_lease()) {
        let verdict = lease::holder_is_not_fenced(image, node.id(), node.view().broker_epoch());
        if verdict.is_err() && machines.iter().all(|machine| machine.node().is_some_and(has_no_more)) {
            world.history().judge("O48", verdict);
        }
    }
}

/// Records in the history the current leader of each partition that clients write to.
fn note_leaders(world: &World, machines: &[Machine], image: &MetadataImage) {
    let mut history = world.history();
    let reign = |key: &PartitionKey| {
        let state = state_of(image, *key)?;
        let machine = machines.iter().find(|machine| Some(BrokerId(machine.id())) == state.leader)?;
        let (leader, epoch) = (machine.id(), state.leader_epoch.0);
        Some((*key, Reign { leader, epoch, incarnation: machine.incarnation() }))
    };
    history.reigns = history.partitions.keys().filter_map(reign).collect();
}

/// Returns a topic's `min.insync.replicas`, or the broker default `default` if the topic does not set it.
fn min_isr_of(image: &MetadataImage, topic: TopicId, default: usize) -> usize {
    let set = image.config(&ConfigResource::Topic(topic)).get("min.insync.replicas");
    set.map_or(default, |text| text.parse().expect("the controller has validated the value"))
}

/// Returns a partition's state in the metadata, as the controller decided it.
pub(crate) fn state_of(image: &MetadataImage, key: PartitionKey) -> Option<&PartitionState> {
    image.partition(id_of(key))
}

pub(crate) const fn id_of(key: PartitionKey) -> TopicPartition {
    TopicPartition { topic_id: TopicId(key.0.0), partition: PartitionIndex(key.1) }
}

/// O14: checks that enough replicas have each newly acknowledged record, and have flushed it if acks are
/// durable.
///
/// A replica is assumed to have the record whenever the harness cannot tell:
/// - Its machine is down or its disk is frozen.
/// - Its current incarnation is not active in the metadata. The leader still counts what the previous
///   incarnation had, although a power loss may have discarded it.
/// - Its incarnation differs from that in `previous_incarnations`. The new process has yet to sync again what
///   the old one synced and acknowledged.
/// - Its log is in `damaged`. The log may have been set aside with the record, while a paused leader still
///   counts it.
fn look_at_acks(
    world: &World,
    machines: &[Machine],
    seen: &SortedMap<PartitionKey, Seen>,
    before: &SortedMap<i32, [u8; 8]>,
    damaged: &SortedSet<(i32, PartitionKey)>,
    min_isr: usize,
) {
    let acks = std::mem::take(&mut world.history().fresh_acks);
    let running = sound(machines).count();
    let image = newest_image(machines);
    for (key, offset) in acks {
        let Some(Seen { topic, views, .. }) = seen.get(&key) else { continue };
        let is_known = |node: i32| {
            machines.iter().filter(|machine| machine.id() == node).all(|machine| {
                before.get(&node) == Some(&machine.incarnation())
                    && image.as_ref().is_none_or(|image| is_active(machine, image))
            })
        };
        let holds = |view: &&ReplicaView| {
            let end = if world.is_durable { view.flushed } else { view.end };
            end > offset || !is_known(view.node) || damaged.contains(&(view.node, key))
        };
        // A node that has just started has not opened its partitions yet.
        let is_unseen = |id: &&BrokerId| views.iter().all(|view| view.node != id.0);
        let state = image.as_ref().and_then(|image| state_of(image, key));
        let unseen = state.map_or(0, |state| state.replicas.iter().filter(is_unseen).count());
        let holders = views.iter().filter(holds).count() + unseen.max(machines.len() - running);
        if holders < min_isr.min(machines.len()) {
            world.history().complain(
                "O14",
                format_args!(
                    "{topic} {}: offset {offset} was acknowledged, but only {holders} replicas have it: {views:?}",
                    key.1
                ),
            );
        }
    }
}

/// Whether a node is in sync in every partition of which it holds a replica.
pub(crate) fn is_in_sync_everywhere(machine: &Machine, image: &MetadataImage) -> bool {
    let id = BrokerId(machine.id());
    let mut states = image.topics().flat_map(|topic| topic.partitions.iter().map(|(_, state)| state));
    is_active(machine, image) && states.all(|state| !state.replicas.contains(&id) || state.isr.contains(&id))
}
