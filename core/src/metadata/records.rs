//! The records of the metadata log, which stores the controller's decisions in order.
//!
//! An encoded record is a version byte followed by the postcard encoding of [`Record`], which starts with the
//! variant's index. New variants and fields may only be appended, so that existing logs stay readable. The
//! tests pin the encoded bytes.
//!
//! Version 1 appended fields to the records that contain a [`PartitionState`] or a [`BrokerRegistration`].

use super::disks::DiskFault;
use super::healing::HealingRecord;
use super::mirrors::MirrorRecord;
use super::store_lease::StoreLease;
use crate::ids::{
    BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch, PartitionIndex, ProducerId, TopicId, TopicPartition,
};
use crate::security::SecurityRecord;
use crate::tier::ManifestPointer;
use serde::{Deserialize, Serialize};

/// The record format version that [`Record::encode`] writes as the first byte.
const VERSION: u8 = 1;

/// A record of the metadata log: one change to the cluster's metadata, decided by the controller.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Record {
    /// Sets the cluster id. This is the first record of every metadata log.
    Cluster {
        /// The cluster id: 22 base64 characters, as in Kafka.
        id: String,
    },
    /// Creates a topic. Separate `Partition` records add its partitions.
    Topic { id: TopicId, name: String },
    /// Deletes a topic, together with its partitions and settings.
    RemoveTopic { id: TopicId },
    /// Adds a partition to an existing topic.
    Partition {
        partition: TopicPartition,
        /// The new partition's initial replicas, ISR and leader.
        state: PartitionState,
    },
    /// Changes the leader, ISR or replicas of a partition.
    PartitionChange {
        partition: TopicPartition,
        /// The partition's complete state after the change.
        state: PartitionState,
    },
    /// Sets a dynamic setting of a resource such as a topic or broker, or removes the setting if `value` is
    /// `None`.
    Config { resource: ConfigResource, name: String, value: Option<String> },
    /// Sets a client quota, or removes it if `value` is `None` (KIP-546).
    ClientQuota { entity: QuotaEntity, key: String, value: Option<f64> },
    /// Registers a broker process. A newly registered broker is fenced until a `BrokerChange` record unfences
    /// it.
    RegisterBroker {
        /// The id of the registering broker.
        id: BrokerId,
        /// The broker's endpoints, epoch, incarnation and supported features.
        registration: BrokerRegistration,
    },
    /// Fences a broker, unfences it, or marks it as shutting down.
    BrokerChange {
        /// The id of the broker whose state changes.
        id: BrokerId,
        /// The epoch of the broker registration whose state changes. Replay ignores a record for an earlier
        /// registration.
        epoch: BrokerEpoch,
        /// The broker's new state, which decides whether it may lead partitions and be in an ISR.
        state: BrokerState,
    },
    /// Permanently removes a broker's registration.
    UnregisterBroker {
        /// The id of the broker to unregister.
        id: BrokerId,
        /// The broker epoch of the registration to remove.
        epoch: BrokerEpoch,
    },
    /// Marks all producer ids below `next` as allocated.
    ProducerIds {
        /// The lowest producer id that has not been allocated yet.
        next: ProducerId,
    },
    /// Sets the finalized level of a feature (KIP-584). Level 0 removes the feature.
    Feature {
        /// The name of the feature, such as `highwater.metadata.version`.
        name: String,
        level: i16,
    },
    /// Marks a replica's log as failed, or as healthy after it was recreated or reopened. A failure is also
    /// cleared when the broker registers with a new epoch or the replica is removed.
    ReplicaHealth {
        partition: TopicPartition,
        /// The broker that hosts the replica.
        broker: BrokerId,
        /// The broker epoch in which the broker reported its replica's health. Replay ignores a record for an
        /// earlier registration.
        epoch: BrokerEpoch,
        /// Whether the replica's log has failed. A failed replica can neither lead nor be in the ISR.
        is_failed: bool,
        /// The number of times that the replica's health has changed under this broker epoch. It orders the
        /// broker's reports: a higher number supersedes a lower one.
        sequence: u32,
    },
    /// Changes an ACL, a SCRAM credential or a delegation token. Requires metadata level
    /// [`FORMAT_SECURITY`](super::FORMAT_SECURITY).
    Security(SecurityRecord),
    /// Updates a partition's manifest pointer, which describes the partition's data in the object store.
    /// Requires metadata level [`FORMAT_TIERING`](super::FORMAT_TIERING).
    Pointer {
        partition: TopicPartition,
        /// The partition's new manifest pointer, which locates its data in the object store.
        pointer: ManifestPointer,
    },
    /// Sets the random number that identifies this cluster to its object store; see
    /// [`MetadataImage::store_mark`](super::MetadataImage::store_mark). Requires metadata level
    /// [`FORMAT_TIERING`](super::FORMAT_TIERING).
    StoreMark {
        /// A random number that distinguishes this cluster from other clusters with the same cluster id.
        mark: u64,
    },
    /// Ends a batch that restored an entire cluster from the object store, or records that an operator has made
    /// this cluster the owner of its store again. Requires metadata level
    /// [`FORMAT_TIERING`](super::FORMAT_TIERING).
    Restored {
        /// The generation of the ownership marker, the object in the store that names this cluster as the
        /// store's owner. Each change of ownership uses a higher generation.
        generation: u32,
    },
    /// Changes a mirror, which copies topics from another cluster, or one of the mirror's topics. Requires
    /// metadata level [`FORMAT_MIRRORS`](super::FORMAT_MIRRORS).
    Mirror(MirrorRecord),
    /// Records that a broker's disk has a fault or has recovered. Requires metadata level 7.
    DiskHealth {
        broker: BrokerId,
        /// The broker epoch in which the broker reported its disk's health. Replay ignores a record for an
        /// earlier registration.
        epoch: BrokerEpoch,
        /// The disk's fault, or `None` if the disk is healthy.
        fault: Option<DiskFault>,
    },
    /// Replaces the state of the lease that permits this cluster to write to its object store. Requires
    /// metadata level 7.
    StoreLease(StoreLease),
    /// Marks a reassignment as the controller's own, or changes the default healing mode. Requires metadata
    /// level [`FORMAT_REDUNDANCY`](super::FORMAT_REDUNDANCY).
    Healing(HealingRecord),
    /// Replaces the state of the [voter decisions](crate::voters). Requires metadata level
    /// [`FORMAT_REDUNDANCY`](super::FORMAT_REDUNDANCY).
    Membership(Box<crate::voters::Membership>),
    /// Replaces what the controller knows about a partition's logs. Requires metadata level 8.
    ElectionEvidence { partition: TopicPartition, evidence: super::ElectionEvidence },
    /// Records the generation that the broker with this epoch has synced to its data directory. Requires metadata
    /// level 8.
    DirectoryGeneration { broker: BrokerId, epoch: BrokerEpoch, generation: u64 },
}

/// A partition's replica assignment, ISR, leader and epochs, as stored in the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionState {
    /// The brokers assigned to host the partition, with the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The in-sync replicas.
    pub isr: Vec<BrokerId>,
    /// The eligible leader replicas (KIP-966): replicas outside the ISR that can still be elected safely,
    /// because they left while the ISR was below `min.insync.replicas`.
    pub elr: Vec<BrokerId>,
    /// The partition's leader, or `None` while no replica can lead.
    pub leader: Option<BrokerId>,
    /// The leader epoch, which increases whenever the partition's leader changes. It also increases under the
    /// same leader, for example when a replica is removed or its log fails.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, which increases with every change of the partition's replicas, ISR, ELR or leader.
    pub partition_epoch: PartitionEpoch,
    /// The replicas that an ongoing reassignment is adding (KIP-455). `replicas` lists them too.
    pub adding: Vec<BrokerId>,
    /// The replicas that an ongoing reassignment will remove when it completes. `replicas` lists them too.
    pub removing: Vec<BrokerId>,
    /// The most recent leader, set only while the partition has no leader. It is the first candidate in an
    /// election from the ELR and in an unclean election (KIP-966).
    pub last_leader: Option<BrokerId>,
}

/// A registered broker's identity, endpoints, state and supported features, as stored in the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerRegistration {
    /// The incarnation id, which each broker process generates when it starts (KIP-380).
    pub incarnation: [u8; 16],
    /// The broker epoch. The controller assigns a higher one to each new registration.
    pub epoch: BrokerEpoch,
    /// The broker's advertised address for each listener, including the reserved listener for traffic between
    /// nodes.
    pub endpoints: Vec<Endpoint>,
    /// The broker's rack, from `broker.rack`.
    pub rack: Option<String>,
    /// The broker's state, which decides whether it may lead partitions and be in an ISR.
    pub state: BrokerState,
    /// The id of the broker's data directory, or all zeroes if the registration predates directory ids.
    pub directory_id: [u8; 16],
    /// The range of levels that the broker supports for each feature (KIP-584).
    pub features: Vec<FeatureRange>,
}

/// The inclusive range of levels that a broker supports for one feature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureRange {
    /// The name of the feature, such as `highwater.metadata.version`.
    pub name: String,
    /// The lowest supported level of the feature.
    pub min: i16,
    /// The highest supported level of the feature.
    pub max: i16,
}

/// The state of a registered broker. Only an active broker may lead partitions and be in an ISR.
///
/// - `Fenced` to `Active`: a heartbeat shows that the broker has caught up with the metadata. Every new
///   registration starts as `Fenced`.
/// - `Active` to `Stopping`: a heartbeat requests a controlled shutdown.
/// - `Active` or `Stopping` to `Fenced`: the broker's session expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrokerState {
    /// The broker may neither lead nor be in an ISR. It has just registered, its session has expired, or an
    /// operator has recovered the metadata quorum.
    Fenced,
    /// The broker may lead partitions and be in an ISR.
    Active,
    /// The broker is in a controlled shutdown and no longer leads any partition.
    Stopping,
}

/// The advertised address of one of a broker's listeners.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// The listener's name.
    pub listener: String,
    /// The host that the broker advertises for a listener.
    pub host: String,
    /// The port that the broker advertises for a listener.
    pub port: u16,
}

/// The resource that a dynamic setting applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigResource {
    /// A topic, identified by id so that a later topic with the same name does not inherit the settings.
    Topic(TopicId),
    /// A single broker, whose settings override the cluster-wide defaults.
    Broker(BrokerId),
    /// The cluster-wide defaults, which apply to every broker that does not override them.
    BrokerDefault,
    /// A group, identified by its group id. The group does not have to exist.
    Group(String),
    /// A client metrics subscription, identified by name (KIP-714). Requires metadata level
    /// [`FORMAT_CLIENT_METRICS`](super::features::FORMAT_CLIENT_METRICS).
    ClientMetrics(String),
}

/// The clients that a quota applies to, as pairs of entity type (`user`, `client-id` or `ip`) and name. A name
/// of `None` selects the default for that type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuotaEntity(pub Vec<(String, Option<String>)>);

/// An error from decoding a metadata record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The encoded record is empty, so it lacks even the version byte.
    #[error("an empty metadata record")]
    Empty,
    /// The record has this unsupported format version, so a newer release wrote it.
    #[error(
        "a metadata record of version {0}, and this release reads versions up to \
         {VERSION}"
    )]
    Version(u8),
    /// The record has an unknown type, is truncated, or has trailing bytes.
    #[error("a metadata record that cannot be read")]
    Malformed,
}

impl Record {
    /// Encodes the record for storage in the metadata log.
    pub fn encode(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![VERSION])
            .expect("records have nothing that postcard cannot write")
    }

    /// Decodes a record from the metadata log. Accepts the current format version and all earlier ones.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let (version, body) = bytes.split_first().ok_or(RecordError::Empty)?;
        if *version > VERSION {
            return Err(RecordError::Version(*version));
        }
        let padding = if *version == 0 { padding_for_version_0(body) } else { &[] };
        let parsed = if padding.is_empty() {
            postcard::take_from_bytes(body).map(|(record, rest)| (record, rest.is_empty()))
        } else {
            let padded = [body, padding].concat();
            postcard::take_from_bytes(&padded).map(|(record, rest)| (record, rest.is_empty()))
        };
        match parsed {
            Ok((record, true)) => Ok(record),
            _ => Err(RecordError::Malformed),
        }
    }
}

/// Returns the bytes to append to the `body` of a version 0 record so that it decodes as version 1. They encode
/// empty values for the fields that version 1 added.
fn padding_for_version_0(body: &[u8]) -> &'static [u8] {
    match body.first() {
        // Partition and PartitionChange: no replica is added or removed, and no last leader is known.
        Some(3 | 4) => &[0; 3],
        // RegisterBroker: no directory id, no features.
        Some(7) => &[0; 17],
        _ => &[],
    }
}

impl PartitionState {
    /// Creates the state of a new partition. The first member of `isr` becomes the leader.
    pub fn new(replicas: Vec<BrokerId>, isr: Vec<BrokerId>) -> Self {
        let leader = isr.first().copied();
        Self {
            replicas,
            isr,
            elr: Vec::new(),
            leader,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: PartitionEpoch(0),
            adding: Vec::new(),
            removing: Vec::new(),
            last_leader: None,
        }
    }

    /// Whether a reassignment of the partition is in progress (KIP-455).
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Returns the replicas that the partition had before its ongoing reassignment.
    pub fn original_replicas(&self) -> Vec<BrokerId> {
        self.replicas.iter().copied().filter(|replica| !self.adding.contains(replica)).collect()
    }

    /// Returns the ISR size that writes need under the `configured` value of `min.insync.replicas`.
    pub fn effective_min_isr(&self, configured: Option<usize>) -> usize {
        crate::config::effective_min_isr(configured, self.replication_factor())
    }

    /// Returns the number of replicas without those that a reassignment is adding. Counting those could raise the
    /// effective minimum ISR, and so stop all writes until the copy is complete.
    pub fn replication_factor(&self) -> usize {
        self.replicas.len().saturating_sub(self.adding.len()).max(1)
    }

    /// Returns the replicas that the partition will have after its ongoing reassignment.
    pub fn target_replicas(&self) -> Vec<BrokerId> {
        self.replicas.iter().copied().filter(|replica| !self.removing.contains(replica)).collect()
    }

    /// Whether a leader's replication throttle may delay `follower`. It never delays a member of the ISR (KIP-73).
    /// During a reassignment it delays only the new replicas, because writes may depend on a restarted old one.
    pub fn can_throttle(&self, follower: BrokerId) -> bool {
        !self.isr.contains(&follower) && (self.adding.is_empty() || self.adding.contains(&follower))
    }

    /// Whether any replica is outside the ISR, including replicas that a reassignment is still adding.
    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.replicas.len()
    }

    /// Whether any replica is outside the ISR, ignoring replicas that a reassignment is still adding (KIP-455).
    pub fn has_out_of_sync_replica(&self) -> bool {
        self.replicas.iter().any(|replica| !self.isr.contains(replica) && !self.adding.contains(replica))
    }

    /// Whether the change from `before` to this state elected a new leader that may lack acknowledged records,
    /// because it was in neither the previous ISR nor the previous ELR.
    ///
    /// Returns `false` for a change that ends a reassignment, because the new leader may have joined the ISR in
    /// that same change.
    pub fn is_unclean_election(&self, before: &Self) -> bool {
        let is_new = |leader: &BrokerId| before.leader != Some(*leader);
        let completes_reassignment =
            before.leader.is_some() && before.is_reassigning() && !self.is_reassigning();
        self.leader
            .filter(|leader| is_new(leader) && !completes_reassignment)
            .is_some_and(|leader| !before.isr.contains(&leader) && !before.elr.contains(&leader))
    }

    /// Whether the change from `before` is an unclean election that leaves no formerly complete replica in the ISR.
    /// If one remains, the new leader has caught up within the change.
    pub(super) fn replaces_complete_replicas(&self, before: &Self) -> bool {
        let was_complete = |id: &BrokerId| before.isr.contains(id) || before.elr.contains(id);
        self.is_unclean_election(before) && !self.isr.iter().any(was_complete)
    }

    /// Returns the preferred leader, which is the first replica.
    pub(crate) fn preferred_leader(&self) -> Option<BrokerId> {
        self.replicas.first().copied()
    }

    /// Returns a copy of this state with `leader` as the leader and both epochs incremented.
    #[must_use]
    pub fn elect(&self, leader: BrokerId) -> Self {
        Self {
            leader: Some(leader),
            leader_epoch: LeaderEpoch(self.leader_epoch.0 + 1),
            partition_epoch: PartitionEpoch(self.partition_epoch.0 + 1),
            ..self.clone()
        }
    }
}

impl BrokerRegistration {
    /// Returns the broker's advertised address for `listener`. Listener names are case-insensitive.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.listener.eq_ignore_ascii_case(listener))
    }

    /// Whether the broker is neither fenced nor in controlled shutdown, and so may lead partitions and be in an
    /// ISR.
    pub fn is_active(&self) -> bool {
        self.state == BrokerState::Active
    }
}

/// Builds a [`TopicPartition`] from a topic id and a raw partition index.
pub(super) const fn topic_partition(topic_id: TopicId, partition: i32) -> TopicPartition {
    TopicPartition { topic_id, partition: PartitionIndex(partition) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Offset;
    use crate::metadata::{
        CopiedRule, HealingMark, Mirror, MirrorPhase, MirrorTopic, MirrorTruncation, MoveReason,
    };
    use crate::tier::{ObjectId, OldestChunk, PointerKind};
    use crate::time::Timestamp;

    /// Returns sample records, in the order of their expected encodings in `GOLDEN`.
    pub(crate) fn samples() -> Vec<Record> {
        let id = TopicId([7; 16]);
        let broker = BrokerId(1);
        let state = PartitionState {
            adding: vec![BrokerId(2)],
            removing: vec![broker],
            last_leader: Some(broker),
            ..PartitionState::new(vec![broker, BrokerId(2)], vec![broker])
        };
        let registration = BrokerRegistration {
            incarnation: [9; 16],
            epoch: BrokerEpoch(5),
            endpoints: vec![Endpoint { listener: "PLAINTEXT".into(), host: "::1".into(), port: 9092 }],
            rack: Some("r".into()),
            state: BrokerState::Fenced,
            directory_id: [8; 16],
            features: vec![FeatureRange { name: "f".into(), min: 1, max: 2 }],
        };
        vec![
            Record::Cluster { id: "c".into() },
            Record::Topic { id, name: "t".into() },
            Record::RemoveTopic { id },
            Record::Partition { partition: topic_partition(id, 3), state: state.clone() },
            Record::PartitionChange { partition: topic_partition(id, 3), state: state.elect(BrokerId(2)) },
            Record::Config { resource: ConfigResource::Topic(id), name: "n".into(), value: Some("v".into()) },
            Record::ClientQuota {
                entity: QuotaEntity(vec![("user".into(), None)]),
                key: "producer_byte_rate".into(),
                value: Some(1.5),
            },
            Record::RegisterBroker { id: broker, registration },
            Record::BrokerChange { id: broker, epoch: BrokerEpoch(5), state: BrokerState::Active },
            Record::UnregisterBroker { id: broker, epoch: BrokerEpoch(5) },
            Record::ProducerIds { next: ProducerId(1000) },
            Record::Feature { name: "f".into(), level: 1 },
            Record::ReplicaHealth {
                partition: topic_partition(id, 3),
                broker,
                epoch: BrokerEpoch(5),
                is_failed: true,
                sequence: 1,
            },
            Record::Pointer { partition: topic_partition(id, 3), pointer: pointer() },
            Record::StoreMark { mark: 300 },
            Record::Restored { generation: 2 },
            Record::Mirror(MirrorRecord::Mirror("m".into(), Some(Box::new(mirror())))),
            Record::Mirror(MirrorRecord::Topic(id, Some(Box::new(mirror_topic())))),
            Record::Mirror(MirrorRecord::Rule(
                "m".into(),
                CopiedRule::Quota(QuotaEntity(Vec::new()), "k".into()),
                true,
            )),
            Record::DiskHealth { broker, epoch: BrokerEpoch(5), fault: Some(DiskFault::Stalled) },
            Record::StoreLease(StoreLease {
                tokens: vec![5],
                holder_epoch: Some(LeaderEpoch(3)),
                url_checksum: Some(9),
            }),
            Record::Healing(HealingRecord::AdviseByDefault),
            Record::Healing(HealingRecord::Mark {
                partition: topic_partition(id, 3),
                mark: Some(HealingMark::Moving(MoveReason::SharedRack)),
            }),
        ]
    }

    fn mirror() -> Mirror {
        Mirror {
            bootstrap: "b".into(),
            client: "c".into(),
            cluster_id: "i".into(),
            topics: "t".into(),
            groups: "g".into(),
            should_copy_rules: true,
            has_local_retention: false,
            bytes_per_second_max: Some(3),
            interval_ms: 4,
            is_paused: false,
            schemas_url: Some("u".into()),
        }
    }

    fn mirror_topic() -> MirrorTopic {
        MirrorTopic {
            mirror: "m".into(),
            source_id: TopicId([8; 16]),
            phase: MirrorPhase::Promoted(vec![Offset(5)]),
            is_paused: false,
            is_fenced: true,
            attempt: 2,
            caught_up_at: Some(Timestamp(3)),
            truncations: vec![MirrorTruncation {
                partition: PartitionIndex(1),
                leader_epoch: LeaderEpoch(2),
                end_offset: Offset(3),
            }],
        }
    }

    fn pointer() -> ManifestPointer {
        let (leader_epoch, metadata_offset) = (LeaderEpoch(2), Offset(9));
        ManifestPointer {
            end: Offset(6),
            last_epoch: LeaderEpoch(1),
            bytes: 100,
            chunks: 2,
            max_timestamp: Timestamp(7),
            oldest: OldestChunk { end: Offset(5), bytes: 60, retention_timestamp: Timestamp(6) },
            uploaded_at: Timestamp(8),
            manifest: Some(ObjectId { generation: 1, version: 3, leader_epoch, metadata_offset, random: 10 }),
            ..ManifestPointer::empty(3, PointerKind::Tiered, Offset(4))
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|b| format!("{b:02x}")).collect()
    }

    /// The hex encodings of the sample records in format version 0, as released versions wrote them to disk.
    /// Never change an existing line.
    const GOLDEN_0: &[&str] = &[
        "00000163",
        "0001{7}0174",
        "0002{7}",
        "0003{7}0602020401020001020000",
        "0004{7}0602020401020001040202",
        "000500{7}016e010176",
        "0006010475736572001270726f64756365725f627974655f7261746501000000000000f83f",
        "000702{9}0a0109504c41494e54455854033a3a31844701017200",
        "0008020a01",
        "0009020a",
        "000ad00f",
        "000b016602",
    ];

    /// The hex encodings of the sample records in format version 1. Add lines, but never change an existing
    /// one.
    const GOLDEN: &[&str] = &[
        "01000163",
        "0101{7}0174",
        "0102{7}",
        "0103{7}0602020401020001020000 0104 0102 0102",
        "0104{7}0602020401020001040202 0104 0102 0102",
        "010500{7}016e010176",
        "0106010475736572001270726f64756365725f627974655f7261746501000000000000f83f",
        "010702{9}0a0109504c41494e54455854033a3a31844701017200{8}0101660204",
        "0108020a01",
        "0109020a",
        "010ad00f",
        "010b016602",
        "010c{7}06020a0101",
        "010e{7}06 0301080c02 64020e 0a3c0c 10 01010304120a",
        "010fac02",
        "011002",
        "011100016d01 0162 0163 0169 0174 0167 0100 0103 04 00 010175",
        "011101{7}01 016d {8} 03010a 0001 02 0106 01020406",
        "011102016d 0100016b 01",
        "0112020a0101",
        "0113 0105 0106 0109",
        "011400",
        "011401{7}06 010002",
    ];

    /// Expands a golden line to plain hex: removes spaces, and replaces a placeholder such as `{7}` with 16
    /// bytes of that value.
    fn golden(line: &str) -> String {
        let ids = [("{7}", "07"), ("{8}", "08"), ("{9}", "09")];
        ids.iter().fold(line.replace(' ', ""), |line, (id, byte)| line.replace(id, &byte.repeat(16)))
    }

    fn unhex(text: &str) -> Vec<u8> {
        let byte = |hex_index| u8::from_str_radix(&text[hex_index..hex_index + 2], 16).expect("two digits");
        (0..text.len()).step_by(2).map(byte).collect()
    }

    #[test]
    fn bytes_of_released_versions_are_read_and_written() {
        let samples = samples();
        assert_eq!(samples.len(), GOLDEN.len());
        for (record, line) in samples.iter().zip(GOLDEN) {
            assert_eq!(hex(&record.encode()), golden(line), "{record:?}");
            assert_eq!(Record::decode(&record.encode()).as_ref(), Ok(record));
        }
    }

    #[test]
    fn fields_added_in_version_1_decode_as_empty_from_version_0() {
        for (record, line) in samples().into_iter().zip(GOLDEN_0) {
            let expected = match record {
                Record::Partition { partition, state } => {
                    Record::Partition { partition, state: without_added_fields(state) }
                }
                Record::PartitionChange { partition, state } => {
                    Record::PartitionChange { partition, state: without_added_fields(state) }
                }
                Record::RegisterBroker { id, registration } => {
                    let registration =
                        BrokerRegistration { directory_id: [0; 16], features: Vec::new(), ..registration };
                    Record::RegisterBroker { id, registration }
                }
                other => other,
            };
            let mut bytes = unhex(&golden(line));
            assert_eq!(Record::decode(&bytes), Ok(expected), "{line}");
            bytes.push(0);
            assert_eq!(Record::decode(&bytes), Err(RecordError::Malformed), "{line}");
            bytes.truncate(bytes.len() - 2);
            assert_eq!(Record::decode(&bytes), Err(RecordError::Malformed), "{line}");
        }
    }

    fn without_added_fields(state: PartitionState) -> PartitionState {
        PartitionState { adding: Vec::new(), removing: Vec::new(), last_leader: None, ..state }
    }

    #[test]
    fn invalid_bytes_are_rejected() {
        assert_eq!(Record::decode(&[]), Err(RecordError::Empty));
        assert_eq!(Record::decode(&[2, 0]), Err(RecordError::Version(2)));
        assert_eq!(Record::decode(&[0, 99]), Err(RecordError::Malformed));
        for record in samples() {
            let mut bytes = record.encode();
            bytes.push(0);
            assert_eq!(Record::decode(&bytes), Err(RecordError::Malformed), "{record:?}");
            bytes.truncate(bytes.len() - 2);
            assert_eq!(Record::decode(&bytes), Err(RecordError::Malformed), "{record:?}");
        }
        // A string length of about 2^63 with no data after it.
        assert_eq!(
            Record::decode(&[0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]),
            Err(RecordError::Malformed)
        );
    }
}
