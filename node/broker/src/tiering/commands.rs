//! The active controller's handling of the `highwater backup` commands ([`highwater_tier::control`]).

use super::duties::Duties;
use super::orders::Orders;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::{FORMAT_FEATURE, MetadataImage, Topic};
use highwater_core::time::Timestamp;
use highwater_tier::claim::{self, ClaimError, Owner, Standing};
use highwater_tier::control::{Answer, Command, Ownership, Status, TopicStatus};
use highwater_tier::restore::{self, Receipt};
use highwater_tier::store::Store;
use highwater_tier::upload::Rules;
use highwater_tier::{backup, lease};
use std::error::Error;

/// The reason why a `highwater backup` command was rejected, as a message for the operator.
type Refusal = Box<dyn Error + Send + Sync>;

impl Orders {
    /// Executes a `highwater backup` command on the active controller.
    pub(crate) async fn command(&self, command: Command) -> Result<Answer, Refusal> {
        let (bucket, image) = (&self.duties.bucket, self.duties.view.image());
        if !bucket.is_set() {
            return Err(
                "the active controller has no object store: set highwater.tiering.url on every node".into()
            );
        }
        if command != Command::Status && !image.takes_store_lease() {
            let why = format!(
                "this needs level 7 of {FORMAT_FEATURE}; `highwater cluster features upgrade` raises it"
            );
            return Err(why.into());
        }
        match command {
            Command::Status => {
                // Serialize status requests: each loads a complete backup, and any principal that may describe
                // the cluster can send one.
                let _turn = self.status_turn.lock().await;
                let status = status(&self.duties, &image).await?;
                Ok(Answer::Status(Status { missing: self.missing(&image), ..status }))
            }
            Command::BackUp(order) => match bucket.trouble() {
                // Waiting is futile, because only an operator can resolve this.
                Some(why) if bucket.is_taken() => Err(why.into()),
                Some(why) if !bucket.is_usable() => Ok(Answer::Waiting(why)),
                _ if bucket.generation().is_none() => {
                    Ok(Answer::Waiting("the controller does not hold the lease on the store yet".to_owned()))
                }
                _ => Ok(self.ask(order)),
            },
            Command::Reclaim { after, executes } => reclaim(&self.duties, &image, after, executes).await,
        }
    }
}

async fn status(duties: &Duties, image: &MetadataImage) -> Result<Status, Refusal> {
    let (bucket, config) = (&duties.bucket, duties.view.broker_config());
    let store = bucket.store().ok_or_else(|| bucket.trouble().unwrap_or_default())?;
    let mut backups = backup::list(&*store).await?;
    let newest = restore::newest_backup(&*store, &backups, None).await?.map(|chosen| chosen.backup);
    // A backup from another cluster, or from a copy of this one, contains none of this cluster's records.
    let is_ours = |saved: &backup::Backup| {
        is_own_history(image, &saved.image)
            || (bucket.is_usable() && saved.image.store_mark() == image.store_mark())
    };
    let newest = newest.filter(is_ours);
    backups.retain(|name| newest.as_ref().is_some_and(|newest| *name <= newest.name));
    let of_topic = |topic: &Topic| TopicStatus {
        name: topic.name.to_string(),
        is_uploaded: Rules::new(
            &duties.view.topic_config(image, topic.id),
            topic.is_internal(),
            &config.tiering,
        )
        .uploads,
        ends: ends_of(topic, newest.as_ref().map(|newest| &newest.image)),
        uploads: ends_of(topic, Some(image)),
    };
    let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let behind = bucket.backup_status().behind_since.map(|since| duties.clock().mono().since(since));
    Ok(Status {
        url: config.tiering.store.as_ref().map(|store| store.url.clone()).unwrap_or_default(),
        backups,
        behind_ms: behind.map_or(0, millis),
        interval_ms: millis(config.tiering.interval),
        fault: bucket.trouble(),
        may_write: bucket.generation().is_some(),
        missing: Vec::new(),
        topics: image.topics().map(|topic| of_topic(topic)).collect(),
    })
}

/// Returns, for each partition of `topic`, the end offset and time of its last upload according to `image`.
fn ends_of(topic: &Topic, image: Option<&MetadataImage>) -> Vec<Option<(Offset, Timestamp)>> {
    let end = |index| {
        let pointer = image?.pointer(TopicPartition { topic_id: topic.id, partition: index })?;
        Some((pointer.end, pointer.uploaded_at))
    };
    topic.partitions.iter().map(|(index, _)| end(*index)).collect()
}

/// Whether the `current` metadata descends from the `saved` metadata of a backup.
fn is_own_history(present: &MetadataImage, saved: &MetadataImage) -> bool {
    let last_token = saved.store_lease().tokens.last();
    saved.store_mark() == present.store_mark()
        && last_token.is_none_or(|token| present.store_lease().tokens.contains(token))
}

/// Returns the names of the user topics for which the backup `saved` has records beyond the `current` manifest
/// pointers.
fn topics_ahead(saved: &MetadataImage, present: &MetadataImage) -> Vec<String> {
    let ahead = saved.pointers().filter(|(partition, theirs)| {
        theirs.has_records() && present.pointer(*partition).is_none_or(|ours| ours.end < theirs.end)
    });
    let topics = ahead.filter_map(|(partition, _)| saved.topic_by_id(partition.topic_id));
    let mut names =
        Vec::from_iter(topics.filter(|topic| !topic.is_internal()).map(|topic| topic.name.to_string()));
    names.dedup();
    names
}

/// Handles `highwater backup reclaim`: reports who owns the store, and takes ownership if `should_execute` is
/// set and the newest ownership marker still has the generation `after`.
async fn reclaim(
    duties: &Duties,
    image: &MetadataImage,
    after: Option<u32>,
    executes: bool,
) -> Result<Answer, Refusal> {
    let store = duties.bucket.open_anew()?;
    let owner = Owner::of(image).ok_or("the cluster has not looked at its store yet; try again")?;
    let newest = match claim::newest(&*store, None).await {
        Err(ClaimError::Unreadable { generation, .. }) => Some((generation, None)),
        read => read?.map(|claim| (claim.generation, Some(claim.owner))),
    };
    let mut found = ownership(duties, &*store, image, newest.as_ref()).await?;
    found.is_settled &= newest.as_ref().is_some_and(|(_, whose)| whose.as_ref() == Some(&owner));
    let present = newest.map(|(generation, _)| generation);
    // `recover-quorum` without any metadata preserves the cluster id, but loses the store mark.
    let has_our_id = found.claim.as_ref().is_some_and(|(_, id)| *id == owner.cluster_id);
    found.was_never_ours =
        !found.is_settled && !has_our_id && !claim::was_ever_of(&*store, &owner, image).await?;
    if found.is_settled || found.was_never_ours {
        return Ok(Answer::Owner(found));
    }
    let backups = backup::list(&*store).await?;
    let newest = restore::newest_backup(&*store, &backups, None).await?.map(|chosen| chosen.backup);
    if let Some(theirs) = newest.filter(|it| !is_own_history(image, &it.image)) {
        found.newest_backup_at = Some(theirs.name.time);
        found.topics_ahead = topics_ahead(&theirs.image, image);
    }
    if !executes || present != after {
        return Ok(Answer::Owner(found));
    }
    let of_backups = backups.last().map(|name| name.generation);
    let generation = present.max(of_backups).unwrap_or(0).max(image.restored_generation()) + 1;
    take_store(duties, &*store, generation, owner).await
}

/// Takes ownership of the store by writing an ownership marker with the unused `generation`, and commits that
/// generation to the metadata.
async fn take_store(
    duties: &Duties,
    store: &dyn Store,
    generation: u32,
    owner: Owner,
) -> Result<Answer, Refusal> {
    let Standing::Ours(_) = claim::claim(store, generation, &owner, duties.clock().timestamp()).await? else {
        return Err("another cluster has just taken ownership of the store".into());
    };
    Receipt::default().write(store, &Receipt::name(generation)).await?;
    duties
        .commit(|controller| controller.plan_reclaimed(generation))
        .await
        .ok_or("the controller has changed; try again")?;
    tracing::warn!(generation, "an operator has reclaimed the object store for this cluster");
    Ok(Answer::Owner(Ownership {
        claim: Some((generation, owner.cluster_id)),
        is_settled: true,
        ..Ownership::default()
    }))
}

async fn ownership(
    duties: &Duties,
    store: &dyn Store,
    image: &MetadataImage,
    claim: Option<&(u32, Option<Owner>)>,
) -> Result<Ownership, Refusal> {
    let Some((generation, owner)) = claim else { return Ok(Ownership::default()) };
    let newest = lease::newest(store, *generation, None).await?;
    let is_known = |token| image.store_lease().tokens.contains(&token);
    let is_foreign = |lease: &lease::Lease| !is_known(lease.token) || duties.bucket.has_lost_lease();
    let is_fresh =
        |lease: &lease::Lease| !lease.is_released && lease.age(duties.clock().timestamp()) < lease.duration();
    let is_own = newest.is_none_or(|lease| lease.is_ok_and(|lease| !is_foreign(&lease)));
    let is_contested = lease::is_contested(store, *generation).await?;
    Ok(Ownership {
        claim: Some((
            *generation,
            owner.as_ref().map_or("unknown".to_owned(), |owner| owner.cluster_id.clone()),
        )),
        is_settled: is_own && !is_contested && !backup::awaits_restore(image, *generation),
        held_by: newest.and_then(Result::ok).filter(is_foreign).filter(is_fresh).map(|lease| lease.node),
        ..Ownership::default()
    })
}
