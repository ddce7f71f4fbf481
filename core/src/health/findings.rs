//! Problems of single nodes that need an operator, and that the metadata do not show.

use crate::ids::BrokerId;
use crate::metadata::{BrokerRegistration, Endpoint, MetadataImage};
use crate::transport::PEER_LISTENER;
use serde::{Deserialize, Serialize};

/// The category of a [`NodeFinding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FindingKind {
    /// The node's wall clock is far from the clocks of the other nodes.
    ClockSkew,
    /// Another node cannot connect to the node's advertised peer address.
    PeerAddressUnreachable,
    /// A second process uses the node's id, and was refused.
    DuplicateNode,
    /// The node has set aside logs that the metadata do not explain.
    SetAsideLogs,
    /// The node refuses to follow a quorum that lacks committed metadata, or runs in a second quorum.
    HistoryRefused,
    /// The node cannot read some records, and no in-sync replica has a copy.
    LostRecords,
    /// The node runs release 0.2.0, and accepts OAuth tokens of any issuer. Later releases refuse to start instead.
    UnverifiedIssuer,
    /// The node has started on an older copy of its data directory, and partitions wait for their other replicas.
    RolledBack,
    /// Some of the node's logs could not be opened, or have failed or been removed since.
    OfflineLogs,
    /// The node was started with a higher `min.insync.replicas` than other brokers, which applies to all of them.
    MinIsrDiffers,
    /// A command cannot reach the node at its advertised client address, or another broker advertises the same one.
    ClientAddressUnreachable,
    /// One of the node's TLS certificates has expired.
    CertificateExpired,
    /// The node cannot reload a certificate or its OAuth keys, and uses the previous ones.
    ReloadFailing,
    /// A share group has not finished records that the default retention would otherwise delete.
    RetentionHeld,
}

impl FindingKind {
    /// All kinds, in the order of their metrics.
    pub const ALL: [Self; 14] = [
        Self::ClockSkew,
        Self::PeerAddressUnreachable,
        Self::DuplicateNode,
        Self::SetAsideLogs,
        Self::HistoryRefused,
        Self::LostRecords,
        Self::UnverifiedIssuer,
        Self::RolledBack,
        Self::OfflineLogs,
        Self::MinIsrDiffers,
        Self::ClientAddressUnreachable,
        Self::CertificateExpired,
        Self::ReloadFailing,
        Self::RetentionHeld,
    ];

    /// Returns the stable name that JSON and metric labels use.
    pub const fn name(self) -> &'static str {
        match self {
            Self::ClockSkew => "clock_skew",
            Self::PeerAddressUnreachable => "peer_address_unreachable",
            Self::DuplicateNode => "duplicate_node",
            Self::SetAsideLogs => "set_aside_logs",
            Self::HistoryRefused => "history_refused",
            Self::LostRecords => "lost_records",
            Self::UnverifiedIssuer => "unverified_issuer",
            Self::RolledBack => "rolled_back",
            Self::OfflineLogs => "offline_logs",
            Self::MinIsrDiffers => "min_isr_differs",
            Self::ClientAddressUnreachable => "client_address_unreachable",
            Self::CertificateExpired => "certificate_expired",
            Self::ReloadFailing => "reload_failing",
            Self::RetentionHeld => "retention_held",
        }
    }
}

/// A problem of one node. Its texts must name no topic, because no topic ACL filters them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeFinding {
    /// The node that has the problem. Another node may have detected it.
    pub node: BrokerId,
    /// A [`FindingKind::name`]. It is a string so that commands can display the kinds of later releases.
    pub kind: String,
    /// A clause that follows "node 4: ".
    pub problem: String,
    /// What the operator can do, in complete sentences.
    pub remedy: String,
}

impl NodeFinding {
    pub fn new(
        node: BrokerId,
        kind: FindingKind,
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { node, kind: kind.name().to_owned(), problem: problem.into(), remedy: remedy.into() }
    }
}

/// Reports that a running broker advertises the same client addresses as the broker `id`, as after its settings were
/// copied. Brokers may share a single address, such as `localhost` on a listener for local tools.
pub fn shared_address_finding(image: &MetadataImage, id: BrokerId) -> Option<NodeFinding> {
    fn client_endpoints(broker: &BrokerRegistration) -> impl Iterator<Item = &Endpoint> {
        broker.endpoints.iter().filter(|endpoint| endpoint.listener != PEER_LISTENER)
    }
    let local = image.broker(id)?;
    let Endpoint { host, port, .. } = client_endpoints(local).next()?;
    let (other, _) = image.brokers().find(|(other, broker)| {
        *other != id && broker.is_active() && client_endpoints(broker).eq(client_endpoints(local))
    })?;
    Some(NodeFinding::new(
        id,
        FindingKind::ClientAddressUnreachable,
        format!("it advertises {host}:{port}, as node {other} does, so clients reach only one of the two"),
        "Give each node its own address in --advertise or advertised.listeners, and restart it.",
    ))
}
