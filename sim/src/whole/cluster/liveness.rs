//! Liveness checks after the faults end: every partition has a leader and is in sync, a new consumer reads all
//! records, and replicas and metadata converge.

use super::{Cluster, truth};
use crate::shared::check::compaction::Found;
use crate::shared::check::{coordinator, liveness as check, metadata};
use crate::whole::client::{Client, To, TopicInfo, World};
use crate::whole::history::PartitionKey;
use crate::whole::machine::Machine;
use crate::whole::workload::producer;
use crate::whole::workload::reading::{EARLIEST, LATEST, list_offset, read_from};
use highwater_broker::node::Node;
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::Role;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::DescribeGroupsRequest;

/// The number of polls, `STEP_MS` apart, before a liveness check fails. Together they last ten times the
/// longest timeout of a run.
const STEPS_MAX: u64 = 600;
const STEP_MS: u64 = 100;

/// The state that DescribeGroups reports for a group that is not rebalancing.
const STABLE: &str = "Stable";

impl Cluster {
    /// L1, L2: waits until exactly one controller is active, elected within a few elections, and every
    /// partition has a leader and all its replicas in sync.
    pub(crate) async fn await_health(&mut self) {
        let epoch_before = self.truth.quorum_epoch(&self.machines);
        let mut missing = String::new();
        for _ in 0..STEPS_MAX {
            self.pass(STEP_MS).await;
            if self.world.is_stopping() {
                return;
            }
            missing = match self.newest_image() {
                None => "no node has metadata".to_owned(),
                Some(image) => {
                    let ailing = self.controllers_ail().or_else(|| self.unheard_of(&image));
                    let ailing = ailing.or_else(|| self.partitions_ail(&image));
                    ailing.or_else(|| self.unnoticed_damage()).unwrap_or_default()
                }
            };
            if missing.is_empty() {
                self.world.note("the cluster is healthy");
                let epoch = self.truth.quorum_epoch(&self.machines);
                let verdict = check::few_elections(epoch_before, epoch);
                self.world.history().judge("L1", verdict);
                return;
            }
        }
        let after = STEPS_MAX * STEP_MS / 1000;
        self.world.history().complain("L2", format_args!("{after} s after the faults ended: {missing}"));
    }

    /// Describes the problem unless there is exactly one active controller and every node knows it.
    fn controllers_ail(&self) -> Option<String> {
        let nodes: Vec<_> = self.machines.iter().filter_map(Machine::node).collect();
        let active = nodes.iter().filter(|node| node.controller().is_active()).count();
        let known: Vec<_> = nodes.iter().map(|node| node.controller().active_controller()).collect();
        check::one_active_controller(active, &known).err()
    }

    /// Describes a node whose current incarnation is not active in the metadata, if there is one. Until it
    /// registers, the metadata describe its previous incarnation, so a partition can appear healthy although a
    /// replica lacks records.
    fn unheard_of(&self, image: &MetadataImage) -> Option<String> {
        let node = self.machines.iter().find(|machine| !truth::is_active(machine, image))?;
        Some(format!("node {} has not registered", node.id()))
    }

    /// Describes a partition that is unhealthy now, or will be once its leader next checks its ISR.
    fn partitions_ail(&self, image: &MetadataImage) -> Option<String> {
        let nodes = self.machines.iter().filter_map(Machine::node);
        let led = nodes.flat_map(|node| node.partition_table().all());
        let mut unheard = led.filter_map(|partition| {
            let name = format!("{} {}", partition.topic(), partition.id().partition);
            partition.inspect(|replica, _| check::leader_has_heard_of_all(&name, replica)).ok()?.err()
        });
        ailing_partition(image).or_else(|| unheard.next())
    }

    /// L2, L5, L6, L7: after all writes have stopped, waits until replicas and metadata have converged, all
    /// replicas are in sync, and no reassignment is in progress.
    pub(crate) async fn await_equality(&mut self) {
        let mut complaint = ("L6", String::new());
        for _ in 0..STEPS_MAX {
            tokio::time::sleep(std::time::Duration::from_millis(STEP_MS)).await;
            self.observe();
            if let Some(unequal) = self.inequality() {
                complaint = ("L6", unequal);
            } else if let Err(behind) = self.replicas_follow_metadata() {
                complaint = ("O46", behind);
            } else {
                if let Some(image) = self.newest_image() {
                    let mut history = self.world.history();
                    let verdict = metadata::acknowledged_changes_hold(&history, &image);
                    history.judge("O46", verdict);
                }
                return;
            }
        }
        self.world.history().complain(complaint.0, complaint.1);
    }

    /// O43: waits until no waiters or excess timers remain, after all clients have disconnected.
    pub(crate) async fn await_quiet(&self) {
        let mut waiting = String::new();
        for _ in 0..STEPS_MAX {
            let running = self.machines.iter().filter_map(Machine::node);
            waiting = running.filter_map(|node| who_waits(node)).next().unwrap_or_default();
            if waiting.is_empty() || self.world.is_stopping() {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(STEP_MS)).await;
        }
        if !waiting.is_empty() {
            return self.world.history().complain("O43", waiting);
        }
    }

    fn inequality(&self) -> Option<String> {
        let mut ends: SortedMap<PartitionKey, (i64, i32)> = SortedMap::new();
        let mut offsets = Vec::new();
        for machine in &self.machines {
            let Some(node) = machine.node() else { continue };
            offsets.push(node.image().offset());
            for partition in node.partition_table().all() {
                let key = (highwater_protocol::Uuid(partition.id().topic_id.0), partition.id().partition.0);
                let end = partition.inspect(|_, log| log.settled_end().0).ok()?;
                let (known, other) = *ends.entry(key).or_insert((end, machine.id()));
                if known != end {
                    let (topic, id) = (partition.topic(), machine.id());
                    return Some(format!(
                        "{topic} {} ends at {known} on node {other} and at {end} on node {id}",
                        key.1
                    ));
                }
            }
        }
        let image = self.newest_image()?;
        if let Some(ailing) = check::nothing_is_moving(&image).err().or_else(|| self.partitions_ail(&image)) {
            return Some(ailing);
        }
        let first = offsets.first()?;
        (!offsets.iter().all(|offset| offset == first)).then(|| format!("metadata is applied to {offsets:?}"))
    }
}

/// Returns the number of timers that an idle node may have armed: a few for each partition, each peer and each
/// of the node's own tasks.
fn armed_max(node: &Node) -> usize {
    50 + 10 * node.partition_table().all().len()
}

/// O43: describes any waiters, watches, share sessions or excess timers that remain on a node after all clients
/// have disconnected.
fn who_waits(node: &Node) -> Option<String> {
    let id = node.id();
    let (sessions, cells) = node.shares().counts();
    if sessions + cells > 0 {
        return Some(format!(
            "no share consumers remain, but node {id} still has {:?}",
            node.shares()
        ));
    }
    for partition in node.partition_table().all() {
        let held = partition.inspect_coordinator(|shard, _| shard.held_len()).unwrap_or(0);
        let (waiting, watching) = partition.waiting();
        let followers = partition.inspect(|replica, _| match replica.role() {
            Role::Leader(leader) => leader.replicas().len() - 1,
            Role::Follower(_) | Role::Offline(_) => 0,
        });
        // Clients' fetch sessions stay in the cache, and each one still watches the partitions that it last
        // read.
        let watching_max = followers.unwrap_or(0) + node.fetches().counts().0;
        let what = format!("{} {} on node {id}", partition.topic(), partition.id().partition);
        if let Err(why) = check::nobody_waits(&what, waiting + held, watching, watching_max) {
            return Some(why);
        }
    }
    let (controller, forwarded) = (node.controller().waiting(), node.forwarder().waiting());
    let what = format!("the controller on node {id}");
    if let Err(why) = check::nobody_waits(&what, controller + forwarded, 0, 0) {
        return Some(why);
    }
    let (armed, max) = (node.timers().armed(), armed_max(node));
    (armed > max).then(|| format!("on node {id}, {armed} timers are armed; the limit is {max}"))
}

/// Describes the first partition that has no leader or is under-replicated, if there is one.
fn ailing_partition(image: &MetadataImage) -> Option<String> {
    for topic in image.topics() {
        for (partition, state) in topic.partitions.iter() {
            if state.leader.is_none() || state.is_under_replicated() {
                return Some(format!("{} {partition} is {state:?}", topic.name));
            }
        }
    }
    None
}

/// L4, O23: waits until a group whose members join and leave is stable, and checks that every partition is
/// assigned exactly once.
pub(crate) async fn await_stable_group(mut client: Client, group: &str, partitions: i32) {
    let request = DescribeGroupsRequest { groups: vec![group.to_owned()], ..Default::default() };
    let mut last = "no response".to_owned();
    for _ in 0..STEPS_MAX {
        if client.world.is_stopping() {
            return;
        }
        if let Some(answer) = client.ask(To::Coordinator(group), &request).await
            && let Some(found) = answer.groups.first()
        {
            client.heed(found.error_code);
            if found.error_code == ErrorCode::None && found.group_state == STABLE {
                let verdict = coordinator::stable_group_has_all(found, partitions);
                return client.world.history().judge("O23", verdict);
            }
            last = format!("{} {}", found.error_code, found.group_state);
        }
        tokio::time::sleep(std::time::Duration::from_millis(STEP_MS)).await;
    }
    client.world.history().complain("L4", format_args!("{group} does not become stable: {last}"));
}

/// O18, L9: checks that a new consumer reads every acknowledged record, and no record that was never sent.
pub(crate) async fn read_everything(mut client: Client, topics: Vec<TopicInfo>) {
    for topic in topics {
        for partition in 0..topic.partitions {
            let Some((start, found)) = read_partition(&mut client, &topic, partition).await else {
                client
                    .world
                    .history()
                    .complain("L9", format_args!("{} {partition} cannot be read", topic.name));
                return;
            };
            judge(&client.world, &topic, partition, start, &found);
        }
    }
}

fn judge(world: &World, topic: &TopicInfo, partition: i32, start: i64, found: &SortedMap<i64, Found>) {
    let mut history = world.history();
    if let Some(kept) = history.kept.remove(&topic.key(partition)) {
        history.totals.compacted += kept.acked().saturating_sub(found.len()) as u64;
        return history.judge("O36", kept.judge(found, producer::number_of));
    }
    let Some(known) = history.partitions.remove(&topic.key(partition)) else { return };
    for (offset, value) in known.acked.range(start..) {
        if found.get(offset).and_then(|(_, value)| value.as_ref()) != Some(value) {
            let there = found.contains_key(offset);
            let name = &topic.name;
            history.complain(
                "O18",
                format_args!(
                    "{name} {partition}: offset {offset} was acknowledged; a record exists at that offset: {there}"
                ),
            );
        }
    }
    if let Some((offset, _)) =
        found.iter().find(|(_, (_, value))| value.as_ref().is_none_or(|value| !known.sent.contains(value)))
    {
        history.complain("O17", format_args!("{} {partition}: no producer sent the record at offset {offset}", topic.name));
    }
    history.partitions.insert(topic.key(partition), known);
}

async fn read_partition(
    client: &mut Client,
    topic: &TopicInfo,
    partition: i32,
) -> Option<(i64, SortedMap<i64, Found>)> {
    let (mut found, mut at) = (SortedMap::new(), 0);
    for _ in 0..STEPS_MAX {
        if client.world.is_stopping() {
            return Some((i64::MAX, found));
        }
        let Some(start) = list_offset(client, topic, partition, EARLIEST).await else {
            client.pause().await;
            continue;
        };
        let Some(end) = list_offset(client, topic, partition, LATEST).await else {
            client.pause().await;
            continue;
        };
        let (start, end) = (start.offset, end.offset);
        // Resume from the last position, as a consumer does. A session may expire before the object store has
        // delivered an entire partition.
        at = at.max(start);
        while at < end {
            let Some(read) = read_from(client, topic, partition, at).await else { break };
            let Some(last) = read.records.last() else { break };
            at = last.offset.0 + 1;
            found
                .extend(read.records.into_iter().map(|r| (r.offset.0, (r.key.unwrap_or_default(), r.value))));
        }
        if at >= end {
            return Some((start, found));
        }
    }
    None
}
