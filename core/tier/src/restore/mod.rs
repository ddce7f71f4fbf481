//! Plans how a cluster, or one deleted topic, comes back from a backup.
//!
//! ```text
//!  newest_backup ─▶ plan ─▶ (claim the store) ─▶ Plan::write_repairs ─▶ Controller::plan_restore(Plan::restoration)
//!                    │ reads only
//! ```
//!
//! A backup of the metadata has a pointer for each saved partition, and the partitions end at different moments. Whatever that leaves
//! inconsistent is repaired here, in one more piece and list, so brokers need no logic for a restore:
//!
//! - A transaction that is open at a partition's end gets its marker. It was decided before the piece was uploaded, and the piece's
//!   footer says how. The marker says the same, so each partition stays a prefix of what readers saw.
//! - Offsets of groups and states of share groups go back to the partitions' ends, and the groups lose their members.
//!
//! The lost cluster went on after its last backup, so leader epochs, pointer versions and producer ids leap ahead, once for each
//! generation between the backup and the new cluster. `__transaction_state` is only read, to name transactions that may be torn.

mod choose;
mod coordinators;
mod copy;
mod parallel;
mod partition;
mod reader;
mod receipt;
#[cfg(test)]
mod tests;
mod torn;

pub use choose::{Chosen, deleted_topic, namesakes, newest_backup};
pub use copy::Copying;
pub use highwater_core::coordinator::group::LoweredOffset;
pub use reader::Damage;
pub use receipt::Receipt;
pub use torn::TornTransaction;

use crate::backup::Backup;
use crate::names::ObjectName;
use crate::store::{Store, StoreError};
use bytes::Bytes;
use highwater_core::config::{ConfigMap, list};
use highwater_core::coordinator::internal_topics::{SCHEMAS_TOPIC_ID, TRANSACTIONS_TOPIC};
use highwater_core::coordinator::schemas::epoch_after_loss;
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId, TopicPartition};
use highwater_core::metadata::restoration::{
    PRODUCER_ID_LEAP, Restoration, RestoredPartition, RestoredTopic, is_restored,
};
use highwater_core::metadata::{ConfigResource, MetadataImage, Topic};
use highwater_core::sorted::SortedMap;
use highwater_core::tier::{Pointer, PointerKind};
use highwater_core::time::Timestamp;
use partition::{Examined, Job};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// How far leader epochs leap for each generation: more elections than a partition has between a backup and a loss.
pub const LEADER_EPOCH_LEAP: i32 = 100_000;

/// The same for the versions of pointers.
const VERSION_LEAP: u64 = 1_000_000_000;

const REMOTE_STORAGE: &str = "remote.storage.enable";

/// These settings of a topic name brokers of the lost cluster.
const THROTTLED_REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// What comes back.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    /// All topics, settings, groups, users, ACLs, quotas and schemas.
    Cluster,
    /// One topic of the backup, under this name.
    Topic(TopicId, &'a str),
}

/// How a restore is planned.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The generation of the cluster that takes it.
    pub generation: u32,
    /// The end of that cluster's metadata log.
    pub metadata_offset: Offset,
    /// Whether that cluster compacts topics that have no `cleanup.policy`.
    pub compacts_by_default: bool,
    /// Whether the brokers download all topics. Otherwise they download the compacted and the internal ones.
    pub downloads_all: bool,
    /// Whether every page and piece is read. Otherwise those are that the brokers will download.
    pub checks_all: bool,
    /// The time.
    pub now: Timestamp,
    /// Makes the names of the repairs differ from those of another attempt.
    pub random: u64,
}

/// How far [`plan`] is. Another task may read it meanwhile.
#[derive(Debug, Default)]
pub struct Progress {
    /// How many partitions there are.
    pub partitions: AtomicU64,
    /// How many of them are done.
    pub partitions_done: AtomicU64,
    /// How many objects were read.
    pub objects: AtomicU64,
    /// Their size.
    pub bytes: AtomicU64,
}

/// Where a partition of the backup ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionEnd {
    /// The name that its topic gets.
    pub topic: String,
    /// Whether that is an internal topic.
    pub is_internal: bool,
    pub partition: TopicPartition,
    /// Its pointer in the backup, with the end and its age. Without one, nothing of the partition was saved.
    pub saved: Option<Pointer>,
    /// Its pointer in the new cluster, behind the repairs.
    pub restored: Option<Pointer>,
}

/// Objects that are not in the store yet, each with its parts.
pub type Repairs = SortedMap<ObjectName, Vec<Bytes>>;

/// A restore that is planned. Nothing is written yet.
#[derive(Debug, Default)]
pub struct Plan {
    /// What the controller is to commit, once the repairs are in the store.
    pub restoration: Restoration,
    /// All partitions, in the order of their topics' names.
    pub partitions: Vec<PartitionEnd>,
    /// The topics that were only saved, and come back with `remote.storage.enable=true`.
    pub newly_tiered: Vec<String>,
    /// The positions of groups that go back.
    pub lowered: Vec<LoweredOffset>,
    /// The transactions that may be in some partitions and not in others, as far as the backup tells.
    pub torn: Vec<TornTransaction>,
    /// Whether a whole cluster comes back that had transactional ids.
    pub had_transactions: bool,
    /// The objects that cannot be read. The plan goes around them, so their records are lost.
    pub damage: Vec<Damage>,
    /// The objects of the repairs, each with its parts.
    pub repairs: Repairs,
}

impl Plan {
    /// Writes the repairs. Nothing points at them until the controller has committed the restoration.
    pub async fn write_repairs(&self, store: &dyn Store) -> Result<(), StoreError> {
        let puts = self.repairs.iter().map(|(name, parts)| store.put(&name.to_string(), parts.clone()));
        parallel::all(puts).await.map(drop)
    }
}

/// Plans a restore from this backup. It only reads, and fails only if the store does.
pub async fn plan(
    store: &dyn Store,
    backup: &Backup,
    scope: Scope<'_>,
    options: Options,
    progress: &Progress,
) -> Result<Plan, StoreError> {
    let image: &MetadataImage = &backup.image;
    // A deleted topic comes back within its own generation.
    let leaps = options.generation.saturating_sub(backup.name.generation).max(1);
    let topics: Vec<&Topic> = match scope {
        Scope::Cluster => image.topics().map(|topic| &**topic).collect(),
        Scope::Topic(id, _) => image.topic_by_id(id).map(|topic| &**topic).into_iter().collect(),
    };
    let jobs: Vec<Job<'_>> = topics.iter().flat_map(|topic| jobs_of(image, topic, options, leaps)).collect();
    progress.partitions.store(jobs.len() as u64, Relaxed);
    let mut examinations = Vec::new();
    for job in &jobs {
        examinations.push(job.examine(store, progress));
    }
    let examined = parallel::all(examinations.into_iter().map(Box::pin)).await?;

    let mut plan = Plan::default();
    let mut witnesses = torn::Witnesses::default();
    let mut partitions: SortedMap<TopicId, Vec<RestoredPartition>> = SortedMap::new();
    for (job, examined) in jobs.iter().zip(examined) {
        let Examined { pointer, repairs, damage, lowered, writers, transactions } = examined;
        plan.damage.extend(damage);
        witnesses.add(job, transactions, writers);
        if &*job.topic.name == TRANSACTIONS_TOPIC {
            continue;
        }
        plan.repairs.extend(repairs);
        plan.lowered.extend(lowered);
        plan.partitions.push(PartitionEnd {
            topic: name_of(job.topic, scope),
            is_internal: job.topic.is_internal(),
            partition: job.partition,
            saved: image.pointer(job.partition).copied(),
            restored: pointer,
        });
        let restored = RestoredPartition { leader_epoch: first_epoch(job), pointer };
        partitions.entry(job.topic.id).or_default().push(restored);
    }
    plan.torn = witnesses.torn();
    plan.restoration.terms.old_defaults = image.known_defaults();
    plan.restoration.terms.now = Some(options.now);

    for topic in topics {
        if let Some(partitions) = partitions.remove(&topic.id) {
            plan.add_topic(image, topic, name_of(topic, scope), partitions);
        }
    }
    if matches!(scope, Scope::Cluster) {
        let leap = PRODUCER_ID_LEAP.saturating_mul(i64::from(leaps));
        plan.had_transactions = image.topic(TRANSACTIONS_TOPIC).is_some();
        plan.restoration.generation = Some(options.generation);
        plan.restoration.records = image.snapshot().into_iter().filter(is_restored).collect();
        plan.restoration.next_producer_id = ProducerId(image.next_producer_id().0.saturating_add(leap));
    }
    Ok(plan)
}

impl Plan {
    fn add_topic(
        &mut self,
        image: &MetadataImage,
        topic: &Topic,
        name: String,
        partitions: Vec<RestoredPartition>,
    ) {
        let mut settings: ConfigMap = image.config(&ConfigResource::Topic(topic.id)).clone();
        settings.retain(|name, _| !THROTTLED_REPLICAS.contains(&name.as_str()));
        if partitions.iter().filter_map(|partition| partition.pointer).any(|pointer| pointer.is_tiered()) {
            let before = settings.insert(REMOTE_STORAGE.to_owned(), "true".to_owned());
            let was_set = before.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
            if !was_set && !pointers_of(image, topic).any(Pointer::is_tiered) {
                self.newly_tiered.push(name.clone());
            }
        }
        // During a reassignment a partition has both the replicas that come and those that go.
        let replicas = topic
            .partitions
            .iter()
            .map(|(_, state)| state.replicas.len().saturating_sub(state.removing.len()));
        let replication_factor = i16::try_from(replicas.max().unwrap_or(1).max(1)).unwrap_or(i16::MAX);
        self.restoration.topics.push(RestoredTopic {
            id: topic.id,
            name,
            replication_factor,
            settings,
            partitions,
        });
    }
}

fn name_of(topic: &Topic, scope: Scope<'_>) -> String {
    match scope {
        Scope::Cluster => topic.name.to_string(),
        Scope::Topic(_, name) => name.to_owned(),
    }
}

fn pointers_of<'a>(image: &'a MetadataImage, topic: &'a Topic) -> impl Iterator<Item = &'a Pointer> {
    let at = |index: &PartitionIndex| TopicPartition { topic_id: topic.id, partition: *index };
    topic.partitions.iter().filter_map(move |(index, _)| image.pointer(at(index)))
}

fn jobs_of<'a>(image: &'a MetadataImage, topic: &'a Topic, options: Options, leaps: u32) -> Vec<Job<'a>> {
    let kind = kind_of(image, topic, options);
    let epoch_leap = LEADER_EPOCH_LEAP.saturating_mul(i32::try_from(leaps).unwrap_or(i32::MAX));
    let mut jobs = Vec::new();
    for (index, state) in topic.partitions.iter() {
        let partition = TopicPartition { topic_id: topic.id, partition: *index };
        let version = image.pointer(partition).map_or(0, |pointer| pointer.version);
        jobs.push(Job {
            image,
            topic,
            partition,
            options,
            kind,
            version: version.saturating_add(VERSION_LEAP * u64::from(leaps)),
            repair_epoch: LeaderEpoch(state.leader_epoch.0.saturating_add(epoch_leap).min(i32::MAX - 1)),
        });
    }
    jobs
}

/// Whether the brokers will read a topic from the store, or download it.
fn kind_of(image: &MetadataImage, topic: &Topic, options: Options) -> PointerKind {
    let compacts = |policy: &String| list(policy).any(|word| word == "compact");
    let is_compacted = match image.config(&ConfigResource::Topic(topic.id)).get("cleanup.policy") {
        Some(own) => compacts(own),
        None => {
            options.compacts_by_default
                || image.known_defaults().get("log.cleanup.policy").is_some_and(compacts)
        }
    };
    // A topic without records in the store has no reason to become a tiered one.
    let needs_store = pointers_of(image, topic).any(|pointer| pointer.has_records() || pointer.is_tiered());
    if options.downloads_all || is_compacted || topic.is_internal() || !needs_store {
        PointerKind::Restoring
    } else {
        PointerKind::Tiered
    }
}

/// The first leader epoch of a restored partition. A mirror topic comes back promoted, so that it forgets its source's producers.
fn first_epoch(job: &Job<'_>) -> LeaderEpoch {
    // The backup may lack the last schemas, whose ids restored records and running producers still have.
    if let Some(epoch) = epoch_after_loss(job.repair_epoch).filter(|_| job.topic.id == SCHEMAS_TOPIC_ID) {
        return epoch;
    }
    let is_mirror = job.image.mirrors().role_of(job.topic.id).is_some();
    let leap = if is_mirror { highwater_core::replica::PROMOTED_EPOCH_MIN } else { 0 };
    LeaderEpoch(job.repair_epoch.next().0.saturating_add(leap))
}
