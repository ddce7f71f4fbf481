//! The liveness oracles. After the faults have ended, every operation must complete and every acknowledged
//! record must be read.

use crate::direct::clients::{Client, member, migrant};
use crate::direct::node::cell::Waiter;
use crate::direct::node::here::broker_of;
use crate::direct::node::{Node, Standing};
use crate::direct::queue::{MILLI, SECOND, Time};
use crate::direct::run::TOPIC;
use crate::direct::world::World;
use crate::shared::check::liveness as check;
use highwater_core::coordinator::group::GroupCoordinator;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::replica::Role;
use highwater_core::sorted::{SortedMap, SortedSet};

/// The time that the cluster has to recover after the faults end: ten times the longest timeout.
const CALM_MAX: Time = 60 * SECOND;

/// How long a dead client may remain in its group after the faults end: an election, a session timeout and a
/// rebalance, plus a margin.
const DEAD_MEMBER_MAX: Time = 20 * SECOND;

/// The interval between two checks of whether the cluster has recovered.
const LOOK: Time = 250 * MILLI;

/// Runs the simulation from time `from`, when the faults have ended, until all liveness properties hold.
/// Reports a violation if they do not hold in time.
pub(crate) fn run(world: &mut World, from: Time) {
    let mut at = from;
    let mut hindrances = Hindrances::default();
    loop {
        at += LOOK;
        if !world.run(at) {
            if world.env.truth.violation().is_none() {
                world.env.truth.complain("L11", "the event queue is empty");
            }
            return;
        }
        world.look_at_deletions();
        let lags = super::lag::is_what_is_left(world);
        world.env.truth.judge("O47", lags);
        let Err((oracle, what)) = is_well(world) else { break };
        let (oracle, what) = if oracle == "O23" && at >= from + DEAD_MEMBER_MAX {
            (oracle, what)
        } else {
            hindrances.add((oracle, what));
            if at < from + CALM_MAX {
                continue;
            }
            hindrances.most_frequent()
        };
        let what = format!("{} s after all faults had ended: {what}", (at - from) / SECOND);
        world.env.truth.complain(oracle, what);
        return;
    }
    at_rest(world);
}

/// The code of an oracle whose check has failed, and a description of the failure.
type Complaint = (&'static str, String);

/// For each oracle, the number of liveness checks that it has failed, and its latest failure description.
///
/// The most frequent failure is reported rather than the last. Members keep committing offsets, so the last
/// check may fail on an append in flight, which would hide the persistent cause.
#[derive(Default)]
struct Hindrances(SortedMap<&'static str, (u32, String)>);

impl Hindrances {
    fn add(&mut self, (oracle, what): Complaint) {
        let (looks, last) = self.0.entry(oracle).or_default();
        *looks += 1;
        *last = what;
    }

    fn most_frequent(&self) -> Complaint {
        let most = self.0.iter().max_by_key(|(_, (looks, _))| *looks);
        let (oracle, (_, what)) = most.expect("at least one check has failed");
        (oracle, what.clone())
    }
}

/// Checks all liveness properties, and returns the first that does not hold yet.
fn is_well(world: &World) -> Result<(), Complaint> {
    if let Some(node) = world.nodes.iter().find(|node| node.standing != Standing::Up) {
        return Err(("L1", format!("node {} is not running", node.index + 1)));
    }
    partitions_are_led(world)?;
    replicas_are_those_of_the_metadata(world)?;
    clients_are_settled(world)?;
    members_are_alive(world)?;
    groups_are_stable(world)?;
    if let Some(topics) = migrant::topics_of(&world.env.truth.image) {
        world.env.truth.migrants.is_settled(&topics)?;
    }
    world.env.truth.schemas.is_settled()?;
    if let Some(mirror) = &world.mirror {
        mirror.is_done(&world.env, &world.nodes)?;
    }
    transactions_have_ended(world)?;
    share_group_has_finished(world)?;
    world.store_is_tidy()
}

/// Checks O31: no transaction remains open, and every payment of the transactional workload has its receipt.
fn transactions_have_ended(world: &World) -> Result<(), Complaint> {
    let truth = &world.env.truth;
    if world.clients.iter().any(|client| matches!(client, Client::Transactor(_)))
        && !truth.transactions.is_closed
    {
        return Err(("O31", truth.transactions.awaited.clone()));
    }
    for node in &world.nodes {
        let mut replicas = node.cells().map(|cell| cell.replica());
        if let Some(open) = replicas.find(|replica| replica.last_stable_offset() < replica.high_watermark()) {
            let (name, at) = (truth.name_of(open.partition()), open.last_stable_offset());
            let owner = open.producers().iter().find(|(_, producer)| producer.open_transaction == Some(at));
            let owner = owner.map(|(id, producer)| (id, producer.epoch));
            let (node, standing) = (node.index + 1, standing(world, open.partition()));
            let what =
                format!("{name} has an open transaction at {at} on node {node}, of {owner:?}; {standing}");
            return Err(("O31", what));
        }
    }
    Ok(())
}

/// Checks O35: the share group has finished every committed record.
fn share_group_has_finished(world: &World) -> Result<(), Complaint> {
    if !world.clients.iter().any(|client| matches!(client, Client::Sharer(_))) {
        return Ok(());
    }
    for (id, known) in world.env.truth.partitions_of(TOPIC) {
        let finished = world.nodes.iter().filter_map(|node| node.finished_by_group(*id)).max();
        if finished != Some(known.high_watermark()) {
            let committed = known.high_watermark();
            let what =
                format!("{}: the share group has finished up to {finished:?} of {committed}", known.name);
            return Err(("O35", what));
        }
    }
    Ok(())
}

/// Checks that every partition has an active leader and all its replicas in sync (L2), has no uncommitted
/// records (L3) and no unfinished reassignment (L5), and that its replicas are equal (L6).
fn partitions_are_led(world: &World) -> Result<(), Complaint> {
    for (id, known) in &world.env.truth.partitions {
        let Some(state) = &known.state else { continue };
        if state.is_reassigned() {
            return Err(("L5", format!("{} is still being reassigned: {state:?}", known.name)));
        }
        let leaders = world.nodes.iter().filter(|node| {
            node.cell(*id).is_some_and(|cell| cell.replica().leader_epoch() == Some(state.leader_epoch))
        });
        if leaders.count() != 1 {
            return Err(("L2", format!("{} has no single leader in epoch {}", known.name, state.leader_epoch)));
        }
        if state.isr.len() != state.replicas.len() {
            let what = format!(
                "{}: of {:?} only {:?} are in sync; {}",
                known.name,
                state.replicas,
                state.isr,
                standing(world, *id)
            );
            return Err(("L2", what));
        }
        let is_open = world.nodes.iter().filter_map(|node| node.cell(*id)).any(|cell| {
            let replica = cell.replica();
            replica.leader_epoch() == Some(state.leader_epoch) && replica.high_watermark() < replica.log_end()
        });
        if is_open {
            let what = format!("{}: not all records are committed; {}", known.name, standing(world, *id));
            return Err(("L3", what));
        }
        replicas_are_equal(world, *id)?;
        for replica in world.nodes.iter().filter_map(|node| node.cell(*id)).map(|cell| cell.replica()) {
            check::leader_has_heard_of_all(&known.name, replica).map_err(|what| ("L2", what))?;
        }
    }
    Ok(())
}

/// Checks that every node has the newest metadata (L7), and hosts exactly the replicas that the metadata
/// assigns to it, with the right settings (L2).
fn replicas_are_those_of_the_metadata(world: &World) -> Result<(), Complaint> {
    let image = &world.env.truth.image;
    for node in &world.nodes {
        let broker = broker_of(node.index);
        if node.meta().is_none_or(|meta| meta.image().offset() != image.offset()) {
            return Err(("L7", format!("node {broker} lacks metadata before {}", image.offset())));
        }
        let mut replicas = 0;
        for topic in image.topics() {
            let settings = node.meta_disk().config.of_topic(broker, image, topic.id);
            for (index, _) in topic.partitions.iter().filter(|(_, state)| state.replicas.contains(&broker)) {
                let cell = node.cell(TopicPartition { topic_id: topic.id, partition: *index });
                let found = cell.map(|cell| cell.replica().settings());
                if found != Some(&settings) {
                    let name = &topic.name;
                    return Err((
                        "L2",
                        format!("node {broker} has {name}-{index} with {found:?}, not {settings:?}"),
                    ));
                }
                replicas += 1;
            }
        }
        if node.cells().count() != replicas {
            return Err(("L2", format!("node {broker} hosts a replica that the metadata does not assign to it")));
        }
    }
    Ok(())
}

/// Describes the log end, high watermark and role of each replica of a partition, for a violation message.
fn standing(world: &World, id: TopicPartition) -> String {
    let of_node = |node: &Node| {
        let cell = node.cell(id)?;
        let (end, position) = (cell.log().end(), cell.replica().fetch_position());
        let at = position.map(|(leader, position)| format!("fetches {} from {leader}", position.offset));
        let ends = match cell.replica().role() {
            Role::Leader(leader) => {
                let known: Vec<_> = leader.follower_ends().collect();
                format!("leads, counts {:?}, has follower log ends {known:?}", leader.maximal_isr())
            }
            _ => at.unwrap_or_else(|| "fetches nothing".to_owned()),
        };
        let committed = cell.replica().high_watermark();
        Some(format!("node {} ends at {end}, has {committed} committed, {ends}", node.index + 1))
    };
    world.nodes.iter().filter_map(of_node).collect::<Vec<_>>().join("; ")
}

fn replicas_are_equal(world: &World, id: TopicPartition) -> Result<(), Complaint> {
    let Some(known) = world.env.truth.partition(id) else { return Ok(()) };
    if known.is_excused {
        // Records may have been lost, but all replicas must agree.
        let logs = world.nodes.iter().filter_map(|node| node.cell(id).map(|cell| cell.log()));
        let ends: SortedSet<_> = logs
            .map(|log| (log.end(), log.chain_at(log.end()).filter(|_| !known.has_unknown_history)))
            .collect();
        return match ends.len() {
            0 | 1 => Ok(()),
            _ => Err(("L6", format!("{}: the replicas' end offsets or hashes differ: {ends:?}", known.name))),
        };
    }
    for node in &world.nodes {
        let Some(cell) = node.cell(id) else { continue };
        if cell.log().chain_at(known.high_watermark()) != Some(known.chain())
            && cell.log().end() != known.high_watermark()
        {
            let what = format!(
                "{}: node {} has {} where {} is committed",
                known.name,
                node.index + 1,
                cell.log().end(),
                known.high_watermark()
            );
            return Err(("L6", what));
        }
    }
    Ok(())
}

/// Checks that every client request has been answered (L8), and that the consumers have read all committed
/// records (L9).
fn clients_are_settled(world: &World) -> Result<(), Complaint> {
    let is_deleter = |waiter: &Waiter| matches!(waiter, Waiter::Deleter { .. });
    if let Some(cell) =
        world.nodes.iter().flat_map(Node::cells).find(|cell| cell.core().waiting(is_deleter).1 > 0)
    {
        return Err((
            "L8",
            format!("a deletion of records of {} has received no response", world.env.truth.name_of(cell.id())),
        ));
    }
    for (number, client) in world.clients.iter().enumerate() {
        match client {
            Client::Producer(producer) if !producer.is_settled() => {
                let what = producer.waits_for(&world.env.truth);
                return Err(("L8", format!("client {number}, a producer, still waits: {what}")));
            }
            Client::Operator(operator) if !operator.is_settled() => {
                return Err(("L8", format!("client {number}, the operator, still waits for an answer")));
            }
            Client::Consumer(consumer) if !consumer.reader().has_all(&world.env.truth) => {
                return Err((
                    "L9",
                    format!("client {number}, a consumer, has not read all committed records"),
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks O23: no consumer group still has a dead client as a member.
fn members_are_alive(world: &World) -> Result<(), Complaint> {
    let is_dead = |client_id: &str| {
        world
            .clients
            .iter()
            .any(|client| matches!(client, Client::Dead(dead) if member::client_id(dead.place) == client_id))
    };
    let cells = world.nodes.iter().flat_map(Node::cells);
    let logged = cells.filter_map(|cell| cell.core().coordinators().get::<GroupCoordinator>()?.durable());
    for (group_id, group) in logged.flat_map(|durable| &durable.groups) {
        if let Some(dead) = group.members.iter().find(|member| is_dead(&member.client_id)) {
            let (client, owned) = (&dead.client_id, &dead.assignment[..]);
            return Err((
                "O23",
                format!("{client} is dead, and still a member of {group_id} that owns {owned:?}"),
            ));
        }
    }
    Ok(())
}

/// Checks L4: every consumer group is stable, and each partition is assigned to exactly one member (O23).
fn groups_are_stable(world: &World) -> Result<(), Complaint> {
    let mut groups: SortedMap<&str, (i32, Vec<i32>)> = SortedMap::new();
    for client in &world.clients {
        let Client::Member(member) = client else { continue };
        let (group, generation, assigned) = member.assignment();
        if !member.is_working() {
            return Err(("L4", format!("a member of {group} has no assignment")));
        }
        let (known, partitions) = groups.entry(group).or_insert((generation, Vec::new()));
        if *known != generation {
            return Err(("L4", format!("members of {group} are in generations {known} and {generation}")));
        }
        partitions.extend(assigned);
    }
    let count = world.env.truth.image.topic(TOPIC).map_or(0, |topic| topic.partition_count());
    for (group, (_, mut partitions)) in groups {
        partitions.sort_unstable();
        if !partitions.iter().copied().eq(0..count) || count == 0 {
            return Err(("L4", format!("{group} is assigned {partitions:?} of {count} partitions")));
        }
    }
    Ok(())
}

/// Runs the final checks after the cluster has recovered: derived state matches the logs (O11, O15, O24), no
/// waiters have leaked (O43), and the share group has skipped no record (O35).
fn at_rest(world: &mut World) {
    world.look_at_backups();
    let mut verdicts = Vec::new();
    for node in &world.nodes {
        if let Some(meta) = node.meta() {
            meta.controller().assert_invariants();
        }
        for cell in node.cells() {
            super::tiers::judge_leader(&mut world.env.truth, cell);
            verdicts.push(("O11", super::check::epochs_match_scan(cell)));
            verdicts.push(("O15", super::check::producers_match_scan(cell, &world.env.truth.image)));
            verdicts.push(("O24", super::check::coordinators_match_log(cell)));
            // Each client may have a pending fetch and one or two requests in flight.
            let waiting_max = 4 * world.clients.len();
            let (answers, news) = cell.core().waiting(|waiter| !matches!(waiter, Waiter::Producer { .. }));
            let waiting = answers + news;
            if waiting > waiting_max {
                verdicts.push(("O43", Err(format!("{waiting} waiters remain on node {}", node.index + 1))));
            }
        }
    }
    if world.clients.iter().any(|client| matches!(client, Client::Sharer(_))) {
        verdicts.push(("O35", nothing_was_skipped(world)));
    }
    for (oracle, verdict) in verdicts {
        world.env.truth.judge(oracle, verdict);
    }
}

/// Checks O35: a member of the share group has accepted or rejected each committed record.
fn nothing_was_skipped(world: &World) -> Result<(), String> {
    let truth = &world.env.truth;
    let rejected = truth.shares.rejected();
    for (id, known) in truth.partitions_of(TOPIC) {
        // Records before the start offset count too if they were delivered before that offset was persisted.
        let begins = truth.begins.first_of(*id);
        let is_theirs = |offset: &Offset| *offset >= begins || truth.shares.was_delivered((*id, *offset));
        let committed = (known.log_start.0..known.high_watermark().0).map(Offset).filter(is_theirs);
        if let Some(offset) = truth.shares.unfinished(*id, committed, &rejected) {
            return Err(format!(
                "{}: the share group is done, but no member accepted or rejected offset {offset}",
                known.name
            ));
        }
    }
    Ok(())
}
