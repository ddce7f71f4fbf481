//! The readiness and sync probes: whether this node can serve clients, and whether the next broker may restart.

use crate::page::Viewer;
use crate::{Running, Stage};
use highwater_broker::node::Node;
use highwater_broker::storage::disk::{Space, SpareBytes};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::BrokerState;
use highwater_core::registration::RegistrationState;
use highwater_core::security::anonymous::HttpApi;
use highwater_protocol::messages::DescribeLogDirsRequest;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Timeout of the query for another broker's free space. The readiness probe waits for this query.
const FREE_SPACE_QUERY_TIMEOUT: Duration = Duration::from_millis(800);

/// The reason why a probe fails. Its text is the body of the response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProbeError {
    #[error("starting: logs are being opened")]
    Starting,
    #[error("shutting down")]
    Stopping,
    #[error("the disk is full: this broker takes no records, and others do")]
    DiskFull,
    #[error("this node has no HTTP port: start it with --http")]
    NoHttpPort,
    #[error("an operator has taken this broker out of the cluster")]
    Unregistered,
    #[error("this broker is fenced: clients are sent to others")]
    Fenced,
    #[error("starting: the cluster has not let this node in yet{reason}")]
    Joining { reason: String },
    #[error("broker {broker} checks ACLs: set authorizer.class.name here, too")]
    MissingAuthorizer { broker: BrokerId },
    #[error("the controller refuses to register this broker: {reason}")]
    RegistrationRejected { reason: String },
    #[error(
        "restart no broker now: of this node's partitions ({all}), {leaderless} have no leader, {incomplete} \
                 are under-replicated, and the logs of {failed} are offline here"
    )]
    OutOfSync { all: usize, leaderless: usize, incomplete: usize, failed: usize },
    #[error(
        "restart no node now: the quorum lacks the vote of node {id}, which is down, has lost its data directory, or has a new disk and is catching up. If it \
             is gone for good, run `highwater cluster remove-voter {id}`"
    )]
    MissingVote { id: BrokerId },
    #[error(
        "restart no node now: the active controller does not respond, so the state of the voters is unknown"
    )]
    UnknownVotes,
    #[error(
        "do not stop this node: a TLS certificate has expired, so it cannot restart. Renew the certificate first"
    )]
    CertificateExpired,
    #[error("{0}")]
    Halted(String),
    #[error("{0}")]
    NoController(String),
    #[error("{0}")]
    BypassedRestriction(String),
    #[error("{0}")]
    LockedOut(String),
}

/// Returns `Ok` if clients can use this node, or else the reason for an operator.
///
/// An unavailable partition does not fail the probe, because taking the node out of service would also remove its other
/// partitions. [`sync`] and the metrics report such a partition.
pub(crate) fn readiness(stage: &Stage) -> Result<(), ProbeError> {
    match stage {
        Stage::Starting => Err(ProbeError::Starting),
        Stage::Joining(Running { node, .. }) => {
            let reason = no_controller(node).filter(|_| node.controller().staleness().is_some());
            let reason = reason.map_or_else(String::new, |reason| format!("; {reason}"));
            Err(ProbeError::Joining { reason })
        }
        Stage::Ready(Running { node, .. }) => match node.halt_reason() {
            Some(reason) => Err(ProbeError::Halted(reason)),
            None => membership(node),
        },
        Stage::Stopping => Err(ProbeError::Stopping),
    }
}

/// Like [`readiness`], but also fails if this broker's disk is full while another broker accepts records.
///
/// If no broker accepts records, redirecting clients would only prevent reads from this one.
pub(crate) async fn service(stage: &Stage) -> Result<(), ProbeError> {
    readiness(stage)?;
    let Stage::Ready(Running { node, viewer, .. }) = stage else { return Ok(()) };
    let accepts_records = !node.roles().broker || node.data_dir().spare_space().has_free_space();
    if accepts_records || !has_free_space_elsewhere(node, viewer).await {
        return Ok(());
    }
    Err(ProbeError::DiskFull)
}

/// Checks that this node can serve HTTP clients. The HTTP port can reject requests while the node serves
/// Kafka clients, and it needs no free space on the local disk.
pub(crate) fn http_readiness(stage: &Stage) -> Result<(), ProbeError> {
    readiness(stage)?;
    let Stage::Ready(Running { node, .. }) = stage else { return Ok(()) };
    if node.counters().http().is_none() {
        return Err(ProbeError::NoHttpPort);
    }
    if let Some(reason) = node.security().http_lockout() {
        return Err(ProbeError::LockedOut(reason));
    }
    match node.security().acl_enforcing_broker() {
        Some(broker) => Err(ProbeError::MissingAuthorizer { broker }),
        None => match node.security().bypassed_restriction(HttpApi::Records) {
            Some(restriction) => Err(ProbeError::BypassedRestriction(restriction.to_string())),
            None => Ok(()),
        },
    }
}

async fn has_free_space_elsewhere(node: &Node, viewer: &Viewer) -> bool {
    let Ok(client) = viewer.client() else { return false };
    let spare_bytes = SpareBytes::from_config(&node.broker_config());
    let mut requests = JoinSet::new();
    let image = node.image();
    let others =
        image.brokers().filter(|(id, broker)| *id != node.id() && broker.state == BrokerState::Active);
    for (id, _) in others {
        let client = client.clone();
        requests.spawn(async move {
            let request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
            let response =
                timeout(FREE_SPACE_QUERY_TIMEOUT, client.send_to(id, &request)).await.ok()?.ok()?;
            let dir = response.results.into_iter().next()?;
            let bytes = |bytes| u64::try_from(bytes).ok();
            Some(
                spare_bytes.can_fit_into(Space {
                    total: bytes(dir.total_bytes)?,
                    available: bytes(dir.usable_bytes)?,
                }),
            )
        });
    }
    while let Some(response) = requests.join_next().await {
        if matches!(response, Ok(Some(true))) {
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
    if let Some(postponed) = node.controller().postponed_election() {
        return Some(format!("no active controller is known: {postponed}"));
    }
    let stale = node.controller().staleness();
    if stale.is_none() && node.controller().active_controller().is_some() {
        return None;
    }
    let staleness_note = stale
        .map_or_else(String::new, |age| format!(", and nothing was heard of one for {} s", age.as_secs()));
    let reason = match node.peers().foreign_cluster_id() {
        Some(other) => {
            let own = node.data_dir().cluster_id().unwrap_or_default();
            format!(
                "the data directory belongs to cluster {own}, and the nodes that answer to cluster {other}"
            )
        }
        None => "is this node cut off, or is a majority of the controllers down? A voter on an empty disk cannot vote: mount \
                 its disk, or see `highwater cluster recover-quorum --help`"
            .to_owned(),
    };
    Some(format!("no active controller is known{staleness_note}: {reason}"))
}

/// Checks that the node knows an active controller and, if it is a broker, that its registration is active.
fn membership(node: &Node) -> Result<(), ProbeError> {
    if let Some(reason) = no_controller(node) {
        return Err(ProbeError::NoController(reason));
    }
    match node.membership().registration_state() {
        _ if !node.roles().broker => Ok(()),
        RegistrationState::Active => Ok(()),
        RegistrationState::Rejected(reason) => {
            Err(ProbeError::RegistrationRejected { reason: reason.to_string() })
        }
        RegistrationState::Unregistered => Err(ProbeError::Unregistered),
        RegistrationState::Starting
        | RegistrationState::Fenced
        | RegistrationState::Stopping
        | RegistrationState::Stopped => Err(ProbeError::Fenced),
    }
}

/// The partitions that [`sync`] considers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncScope {
    /// All partitions that are assigned to the node.
    Assigned,
    /// Only those that stopping the node would weaken: they have a leader, and the node is in their ISR. A restart may be
    /// the remedy for the others.
    Served,
}

/// Returns `Ok` if the node is ready and all replicas of its partitions and of the metadata log are in sync. Containers
/// use this as a probe, so it ignores the lasting risks that `/riskz` reports.
pub(crate) async fn sync(stage: &Stage, scope: SyncScope) -> Result<(), ProbeError> {
    readiness(stage)?;
    let Stage::Ready(Running { node, .. }) = stage else { return Ok(()) };
    let id = node.id();
    if scope == SyncScope::Served && node.health_gauges().certificate_finding(id).is_some() {
        return Err(ProbeError::CertificateExpired);
    }
    let image = node.image();
    let (mut all, mut leaderless, mut incomplete) = (0, 0, 0);
    for partition in image.topics().flat_map(|topic| topic.partitions.values()) {
        let is_in_scope = match scope {
            SyncScope::Assigned => partition.replicas.contains(&id),
            SyncScope::Served => partition.leader.is_some() && partition.isr.contains(&id),
        };
        if is_in_scope {
            all += 1;
            leaderless += usize::from(partition.leader.is_none());
            incomplete += usize::from(partition.has_out_of_sync_replica());
        }
    }
    let failed = if scope == SyncScope::Assigned { node.partition_table().counts().1 } else { 0 };
    match (leaderless, incomplete, failed) {
        (0, 0, 0) => check_votes(node, scope).await,
        (_, _, failed) => Err(ProbeError::OutOfSync { all, leaderless, incomplete, failed }),
    }
}

/// Fails unless every voter is known to be able to vote. A node whose own vote is missing can stop without harm.
async fn check_votes(node: &Node, scope: SyncScope) -> Result<(), ProbeError> {
    let mut missing = node.query_missing_votes().await.ok_or(ProbeError::UnknownVotes)?;
    missing.retain(|id| scope == SyncScope::Assigned || *id != node.id());
    missing.into_iter().next().map_or(Ok(()), |id| Err(ProbeError::MissingVote { id }))
}
