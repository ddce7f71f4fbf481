//! Searches the backups of a branch for the newest readable one, or for the topics that have had a name.

use super::partitions_of;
use crate::backup::{self, BackupError, BackupName, MetadataBackup};
use crate::parallel;
use crate::restore::{LEADER_EPOCH_LEAP, READ_ATTEMPTS};
use crate::store::{Store, StoreError, StoreErrorKind};
use highwater_core::ids::{LeaderEpoch, Offset, TopicId};
use highwater_core::metadata::restoration::OriginalTopic;
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::replica::PROMOTED_EPOCH_MIN;
use highwater_core::security::Resource;
use highwater_core::sorted::SortedMap;

/// The readable backup that was selected for a restore.
#[derive(Debug)]
pub struct SelectedBackup {
    pub backup: MetadataBackup,
    /// One message for each newer backup that could not be read, with its name and the reason.
    pub unreadable: Vec<String>,
}

/// The size of the user topics in a backup, or of one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupSummary {
    pub backup: BackupName,
    /// The id of the summarised topic. `None` for an entire backup.
    pub topic_id: Option<TopicId>,
    pub topics: usize,
    /// The number of offsets, which includes transaction markers and records that compaction has removed.
    pub records: u64,
}

impl BackupSummary {
    /// Summarises all user topics of `backup`.
    pub fn of_cluster(MetadataBackup { name, image }: &MetadataBackup) -> Self {
        let topics = || image.topics().filter(|topic| !topic.is_internal());
        let records = topics().map(|topic| Self::of_topic(*name, image, topic).records).sum();
        Self { backup: *name, topic_id: None, topics: topics().count(), records }
    }

    pub(crate) fn of_topic(backup: BackupName, image: &MetadataImage, topic: &Topic) -> Self {
        let pointers = partitions_of(topic).filter_map(|partition| image.pointer(partition));
        let records = pointers.map(|pointer| pointer.end.0.abs_diff(pointer.start.0)).sum();
        Self { backup, topic_id: Some(topic.id), topics: 1, records }
    }
}

/// Returns the last readable one of the backups `names`.
pub async fn newest_backup(
    store: &dyn Store,
    names: &[BackupName],
) -> Result<Option<SelectedBackup>, StoreError> {
    let mut unreadable = Vec::new();
    for name in names.iter().rev() {
        match load_backup(store, *name).await? {
            Ok(backup) => return Ok(Some(SelectedBackup { backup, unreadable })),
            Err(reason) => unreadable.push(reason),
        }
    }
    Ok(None)
}

/// Downloads the backups `names`, and returns those that are damaged, missing or archived, or need a newer release.
pub async fn find_unreadable_backups(
    store: &dyn Store,
    names: &[BackupName],
) -> Result<Vec<BackupName>, StoreError> {
    let check = async |name: BackupName| match load_backup(store, name).await {
        Ok(loaded) => Ok(loaded.is_err().then_some(name)),
        Err(error) if error.kind == StoreErrorKind::Archived => Ok(Some(name)),
        Err(error) => Err(error),
    };
    let checks = Vec::from_iter(names.iter().map(|name| Box::pin(check(*name))));
    Ok(parallel::try_join_all(parallel::LARGE_OBJECTS, checks).await?.into_iter().flatten().collect())
}

/// The topic that one backup has under the searched name.
#[derive(Clone, Copy)]
enum Sighting {
    Unreadable,
    Absent,
    /// `restores` counts the leaps of the leader epoch. Earlier releases restore a deleted topic under its old id, so
    /// only this number distinguishes the two topics.
    Present {
        summary: BackupSummary,
        restores: i32,
    },
}

impl Sighting {
    async fn read(store: &dyn Store, backup: BackupName, name: &str) -> Result<Self, StoreError> {
        let Ok(MetadataBackup { image, .. }) = load_backup(store, backup).await? else {
            return Ok(Self::Unreadable);
        };
        let Some(topic) = image.topic(name) else { return Ok(Self::Absent) };
        let epoch = topic.partitions.iter().next().map_or(0, |(_, state)| state.leader_epoch.0);
        Ok(Self::Present {
            summary: BackupSummary::of_topic(backup, &image, topic),
            restores: epoch % PROMOTED_EPOCH_MIN / LEADER_EPOCH_LEAP,
        })
    }

    /// Whether both backups have the same topic. The restore of a cluster between them continues its topics.
    fn is_same_topic(self, later: Self) -> bool {
        let (Self::Present { summary: a, restores: before }, Self::Present { summary: b, restores: after }) =
            (self, later)
        else {
            return false;
        };
        a.topic_id == b.topic_id && (before == after || a.backup.generation != b.backup.generation)
    }
}

/// Returns each topic that has had `name` in the `backups` of a branch, as of its last backup, oldest first.
///
/// The search bisects, and skips the backups between two that have the same topic. It must read all backups that lack
/// the name, because a topic may have existed between any two of them.
pub(crate) async fn find_topics(
    store: &dyn Store,
    backups: &[BackupName],
    name: &str,
) -> Result<Vec<BackupSummary>, StoreError> {
    let mut sightings: SortedMap<usize, Sighting> = SortedMap::new();
    let is_generation_boundary = |index: usize| {
        index == 0
            || index + 1 == backups.len()
            || backups[index - 1].generation != backups[index + 1].generation
    };
    let mut unread = Vec::from_iter((0..backups.len()).filter(|index| is_generation_boundary(*index)));
    while !unread.is_empty() {
        let reads =
            Vec::from_iter(unread.iter().map(|index| Box::pin(Sighting::read(store, backups[*index], name))));
        let found = parallel::try_join_all(parallel::LARGE_OBJECTS, reads).await?;
        sightings.extend(unread.drain(..).zip(found));
        for ((first, earlier), (last, later)) in sightings.iter().zip(sightings.iter().skip(1)) {
            if last - first > 1 && !earlier.is_same_topic(*later) {
                unread.push(first.midpoint(*last));
            }
        }
    }
    let readable = Vec::from_iter(
        sightings.values().copied().filter(|sighting| !matches!(sighting, Sighting::Unreadable)),
    );
    let topics =
        readable.chunk_by(|earlier, later| earlier.is_same_topic(*later)).filter_map(|run| {
            match run.last()? {
                Sighting::Present { summary, .. } => Some(*summary),
                Sighting::Absent | Sighting::Unreadable => None,
            }
        });
    Ok(topics.collect())
}

/// A topic that has had a given name, as of its last backup.
pub(crate) struct Namesake {
    pub(crate) backup: BackupName,
    pub(crate) topic: OriginalTopic,
    /// The end offset of each partition, in index order.
    pub(crate) ends: Vec<Offset>,
}

/// The history of a topic name. Consumers' positions and ACLs belong to the name, and outlive its topics.
pub(crate) struct NameUsage {
    /// The highest leader epoch of the name's topics, or 0 if there are none.
    pub(crate) highest_epoch: LeaderEpoch,
    /// The topics, oldest first.
    pub(crate) topics: Vec<Namesake>,
}

/// Summarises the topics that have had `name` in `backups`.
pub(crate) async fn find_name_usage(
    store: &dyn Store,
    backups: &[BackupName],
    name: &str,
) -> Result<NameUsage, StoreError> {
    let mut highest = LeaderEpoch(0);
    let mut topics = Vec::new();
    for summary in find_topics(store, backups, name).await? {
        let Ok(saved) = load_backup(store, summary.backup).await? else { continue };
        let Some(topic) = saved.image.topic(name) else { continue };
        highest = topic.partitions.values().map(|state| state.leader_epoch).fold(highest, Ord::max);
        let acls = saved.image.security().acls.for_resource(Resource::topic(name)).cloned().collect();
        let pointers = partitions_of(topic).map(|partition| saved.image.pointer(partition));
        topics.push(Namesake {
            backup: summary.backup,
            topic: OriginalTopic { id: topic.id, name: name.to_owned(), acls, is_foreign: false },
            ends: pointers.map(|saved| saved.map_or(Offset::ZERO, |pointer| pointer.end)).collect(),
        });
    }
    Ok(NameUsage { highest_epoch: highest, topics })
}

/// Loads a backup, with retries. The inner error describes why the backup is damaged or missing. A store
/// failure is the outer error, because it is no reason to fall back to an older backup.
pub(crate) async fn load_backup(
    store: &dyn Store,
    name: BackupName,
) -> Result<Result<MetadataBackup, String>, StoreError> {
    let mut loaded = backup::load(store, name).await;
    for _ in 1..READ_ATTEMPTS {
        if loaded.is_err() {
            loaded = backup::load(store, name).await;
        }
    }
    match loaded {
        Ok(backup) => Ok(Ok(backup)),
        Err(BackupError::Store(_, error)) if error.kind != StoreErrorKind::NotFound => Err(error),
        Err(error) => Ok(Err(error.to_string())),
    }
}
