//! Whether clients should be sent here, and whether the next broker may be restarted.

use crate::page::Viewer;
use crate::{Running, Stage};
use highwater_broker::node::Node;
use highwater_broker::storage::disk::{Space, SpareBytes};
use highwater_core::metadata::BrokerState;
use highwater_core::registration::RegistrationState;
use highwater_protocol::messages::DescribeLogDirsRequest;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long other brokers may take to say whether they have room. Whoever asks for our health waits for it.
const ROOM_ANSWER_MAX: Duration = Duration::from_millis(800);

/// `Ok` if clients can use this node, else the reason for an operator.
///
/// A partition that cannot be used is no reason: the others can, and whoever takes the node out of service takes them
/// away, too. [`sync`] and the metrics tell of it.
pub(crate) fn readiness(stage: &Stage) -> Result<(), String> {
    match stage {
        Stage::Starting => Err("starting: logs are being opened".to_owned()),
        Stage::Joining(Running { node, .. }) => {
            let why = no_controller(node).filter(|_| node.controller().staleness().is_some());
            let why = why.map_or_else(String::new, |why| format!("; {why}"));
            Err(format!("starting: the cluster has not let this node in yet{why}"))
        }
        Stage::Ready(Running { node, .. }) => match node.halt_reason() {
            Some(why) => Err(why),
            None => membership(node),
        },
        Stage::Stopping => Err("shutting down".to_owned()),
    }
}

/// As [`readiness`], and `Err` also if this broker's disk is full while another one takes records.
///
/// If none does, sending clients elsewhere would only take away what can still be read here.
pub(crate) async fn service(stage: &Stage) -> Result<(), String> {
    readiness(stage)?;
    let Stage::Ready(Running { node, viewer, .. }) = stage else { return Ok(()) };
    let takes_records = !node.roles().broker || node.data_dir().spare_space().has_free_space();
    if takes_records || !has_room_elsewhere(node, viewer).await {
        return Ok(());
    }
    Err("the disk is full: this broker takes no records, and others do".to_owned())
}

/// Why HTTP clients should go elsewhere. Their port can refuse while Kafka clients are served, and needs no room on this disk.
pub(crate) fn http_obstacle(stage: &Stage) -> Option<String> {
    if let Err(why) = readiness(stage) {
        return Some(why);
    }
    let Stage::Ready(Running { node, .. }) = stage else { return None };
    if node.counters().http().is_none() {
        return Some("this node has no HTTP port: start it with --http".to_owned());
    }
    let broker = node.security().acl_enforcing_broker()?;
    Some(format!("broker {broker} checks ACLs: set authorizer.class.name here, too"))
}

async fn has_room_elsewhere(node: &Node, viewer: &Viewer) -> bool {
    let Ok(client) = viewer.client() else { return false };
    let spare_bytes = SpareBytes::from_config(&node.broker_config());
    let mut asked = JoinSet::new();
    let image = node.image();
    let others =
        image.brokers().filter(|(id, broker)| *id != node.id() && broker.state == BrokerState::Active);
    for (id, _) in others {
        let client = client.clone();
        asked.spawn(async move {
            let request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
            let answer = timeout(ROOM_ANSWER_MAX, client.send_to(id, &request)).await.ok()?.ok()?;
            let dir = answer.results.into_iter().next()?;
            let bytes = |bytes| u64::try_from(bytes).ok();
            Some(
                spare_bytes.can_fit_into(Space {
                    total: bytes(dir.total_bytes)?,
                    available: bytes(dir.usable_bytes)?,
                }),
            )
        });
    }
    while let Some(answer) = asked.join_next().await {
        if matches!(answer, Ok(Some(true))) {
            return true;
        }
    }
    false
}

/// Why this node has no controller, if it has none.
fn no_controller(node: &Node) -> Option<String> {
    if let Some(conflict) = node.controller().history_conflict() {
        return Some(conflict.to_string());
    }
    let stale = node.controller().staleness();
    if stale.is_none() && node.controller().active_controller().is_some() {
        return None;
    }
    let heard = stale.map_or_else(String::new, |silence| {
        format!(", and nothing was heard of one for {} s", silence.as_secs())
    });
    let why = match node.peers().foreign_cluster_id() {
        Some(other) => {
            let own = node.data_dir().cluster_id().unwrap_or_default();
            format!(
                "the data directory belongs to cluster {own}, and the nodes that answer to cluster {other}"
            )
        }
        None => "is this node cut off, or is a majority of the controllers down?".to_owned(),
    };
    Some(format!("no active controller is known{heard}: {why}"))
}

/// Whether the cluster counts on the node, and the node knows the cluster.
fn membership(node: &Node) -> Result<(), String> {
    if let Some(why) = no_controller(node) {
        return Err(why);
    }
    match node.membership().registration_state() {
        _ if !node.roles().broker => Ok(()),
        RegistrationState::Active => Ok(()),
        RegistrationState::Rejected(why) => {
            Err(format!("the controller refuses to register this broker: {why}"))
        }
        RegistrationState::Unregistered => {
            Err("an operator has taken this broker out of the cluster".to_owned())
        }
        RegistrationState::Starting
        | RegistrationState::Fenced
        | RegistrationState::Stopping
        | RegistrationState::Stopped => Err("this broker is fenced: clients are sent to others".to_owned()),
    }
}

/// `Ok` if the node is ready and everything it has a replica of is complete on all brokers that are to have it, the
/// metadata included. Containers use this as a probe, so it ignores the lasting risks that `/riskz` reports.
pub(crate) fn sync(stage: &Stage) -> Result<(), String> {
    readiness(stage)?;
    let Stage::Ready(Running { node, .. }) = stage else { return Ok(()) };
    let id = node.id();
    let image = node.image();
    let (mut all, mut leaderless, mut incomplete) = (0, 0, 0);
    for partition in image.topics().flat_map(|topic| topic.partitions.values()) {
        if partition.replicas.contains(&id) {
            all += 1;
            leaderless += usize::from(partition.leader.is_none());
            incomplete += usize::from(partition.has_out_of_sync_replica());
        }
    }
    match (leaderless, incomplete, node.partition_table().counts().1) {
        (0, 0, 0) => missing_vote(node).map_or(Ok(()), Err),
        (_, _, failed) => Err(format!(
            "restart no broker now: of this node's partitions ({all}), {leaderless} have no leader, {incomplete} \
             are under-replicated, and the logs of {failed} are offline here"
        )),
    }
}

/// Describes a voter that cannot vote, if this node knows of one.
fn missing_vote(node: &Node) -> Option<String> {
    let id = node.controller().missing_votes().into_iter().next()?;
    Some(format!(
        "restart no node now: the quorum lacks the vote of node {id}, which is down, or has a new disk and is catching up. If it \
         is gone for good, run `highwater cluster remove-voter {id}`"
    ))
}
