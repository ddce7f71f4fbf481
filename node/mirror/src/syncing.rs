//! The task by which the active controller copies all but records: topics, settings, ACLs, quotas and the offsets of groups.

use crate::groups::SentGroups;
use crate::promoting::Attempts;
use crate::source::Source;
use crate::{Mirrors, Running};
use highwater_core::ids::{Offset, TopicId};
use highwater_core::metadata::{MetadataImage, MirrorPhase};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_core::time::Timestamp;
use highwater_mirror::catalog::Catalog;
use highwater_mirror::copy::check_cluster;
use highwater_mirror::plan;
use highwater_mirror::status::{CopyState, Reports, Trouble};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::sleep;

/// After a round that has left something to do, the next one comes so soon, a few times.
const HASTY_PAUSE: Duration = Duration::from_millis(300);
const HASTY_ROUNDS_MAX: u32 = 10;

/// The most notes that are kept for `status`.
const NOTES_MAX: usize = 100;

/// What the task shares with commands.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) seen: Mutex<Seen>,
    /// Held from reading the source until that is written here, so that older offsets never overtake newer ones.
    pub(crate) turn: tokio::sync::Mutex<Memory>,
    pub(crate) attempts: Mutex<Attempts>,
    pub(crate) lapse_bell: Notify,
    bell: Notify,
}

/// What the last round has found.
#[derive(Clone, Default)]
pub(crate) struct Seen {
    pub(crate) synced_at: Option<Timestamp>,
    pub(crate) trouble: Option<Trouble>,
    pub(crate) notes: Vec<String>,
    pub(crate) copied_groups: Vec<String>,
    pub(crate) moved_groups: Vec<String>,
    /// How many offsets promoted topics have gained at the source.
    pub(crate) grown: SortedMap<TopicId, i64>,
    pub(crate) reports: Arc<Reports>,
}

/// What spares a round from doing the last one's work again.
#[derive(Default)]
pub(crate) struct Memory {
    /// The last catalog that asked for no change, the metadata that it was held against, and its notes.
    followed: Option<(Catalog, Offset, Vec<String>)>,
    pub(crate) groups: SentGroups,
}

impl Shared {
    pub(crate) fn look_again(&self) {
        self.bell.notify_one();
        self.lapse_bell.notify_one();
    }
}

pub(crate) async fn run(mirrors: Arc<Mirrors>, run: Arc<Running>) {
    let interval = Duration::from_millis(run.mirror.interval_ms.into());
    let mut hasty_rounds = 0;
    loop {
        if !mirrors.host.is_active_controller() {
            *run.syncing.seen.lock() = Seen::default();
            *run.syncing.turn.lock().await = Memory::default();
            hasty_rounds = 0;
            run.syncing.bell.notified().await;
            continue;
        }
        let outcome = round(&mirrors, &run).await;
        hasty_rounds = if outcome == Ok(true) { 0 } else { hasty_rounds + 1 };
        note_outcome(&mirrors, &run, outcome.err());
        let is_hasty = (1..=HASTY_ROUNDS_MAX).contains(&hasty_rounds);
        sleep(if is_hasty { HASTY_PAUSE.min(interval) } else { interval }).await;
    }
}

fn note_outcome(mirrors: &Mirrors, run: &Running, failure: Option<String>) {
    let (mirror, now) = (&run.name, mirrors.host.now().wall);
    let mut seen = run.syncing.seen.lock();
    match failure {
        Some(why) => {
            let is_first = Trouble::note(&mut seen.trouble, now, why.clone());
            if is_first {
                tracing::warn!(
                    mirror,
                    "topics, settings and offsets cannot be copied, which is tried again: {why}"
                );
            }
        }
        None if seen.trouble.take().is_some() => tracing::info!(mirror, "the source is copied again"),
        None => {}
    }
}

/// One round. Returns whether nothing is left for the next one.
async fn round(mirrors: &Arc<Mirrors>, run: &Running) -> Result<bool, String> {
    let (name, image) = (&run.name, mirrors.host.image());
    let reports = Arc::new(mirrors.reports(name).await);
    run.syncing.seen.lock().reports = reports.clone();
    let members = plan::members(&image, name);
    // After a failover of everything, the source is not expected back.
    let is_left =
        !members.is_empty() && members.iter().all(|(_, it)| matches!(it.phase, MirrorPhase::FailedOver(_)));
    if image.mirrors().get(name).is_none_or(|mirror| mirror.is_paused) {
        return Ok(true);
    }
    let synced = sync(mirrors, run, &reports).await;
    if is_left { Ok(true) } else { synced }
}

async fn sync(mirrors: &Arc<Mirrors>, run: &Running, reports: &Reports) -> Result<bool, String> {
    let (source, _) = run.source.as_ref()?;
    let renewal =
        mirrors.commit(|image| Ok((plan::renew_current(image, mirrors.context(), &run.name, reports), ())));
    renewal.await.map_err(|refusal| refusal.message)?;

    let mut memory = run.syncing.turn.lock().await;
    let (mut notes, has_changed) = follow_catalog(mirrors, run, &mut memory).await?;
    let copied = crate::groups::copy(mirrors, run, &mut memory.groups, reports, &[]).await;
    let (copied_groups, moved_groups) = memory.groups.names();
    drop(memory);
    let failures = copied.as_deref().unwrap_or_default();
    notes.extend_from_slice(failures);
    let grown = grown(source, &mirrors.host.image(), run).await?;

    let is_starting = reports.values().any(|report| report.state == CopyState::Starting);
    let is_done = !has_changed && !is_starting && failures.is_empty();
    let mut seen = run.syncing.seen.lock();
    if notes.len() > NOTES_MAX {
        let more = notes.split_off(NOTES_MAX).len();
        notes.push(format!("There are {more} more such notes."));
    }
    (seen.notes, seen.grown, seen.copied_groups, seen.moved_groups) =
        (notes, grown, copied_groups, moved_groups);
    copied?;
    seen.synced_at = Some(mirrors.host.now().wall);
    Ok(is_done)
}

/// Reads the source's topics and rules, and makes ours follow. Returns what cannot come along, and whether anything has changed.
pub(crate) async fn follow_catalog(
    mirrors: &Mirrors,
    run: &Running,
    memory: &mut Memory,
) -> Result<(Vec<String>, bool), String> {
    let (source, selection) = run.source.as_ref()?;
    let catalog = source.catalog(selection, run.mirror.copies_rules).await?;
    check_cluster(&run.mirror.cluster_id, &catalog.cluster_id)?;
    if let Some((known, offset, notes)) = &memory.followed
        && *offset == mirrors.host.image().offset()
        && *known == catalog
    {
        return Ok((notes.clone(), false));
    }
    let (mut notes, offset, has_changed) = follow(mirrors, &run.name, &catalog).await?;
    notes.splice(0..0, catalog.missing_rights.iter().chain(&catalog.notes).cloned());
    let known = memory.followed.as_ref().map_or(&[][..], |(_, _, known)| known);
    for note in notes.iter().take(NOTES_MAX).filter(|note| !known.contains(note)) {
        tracing::warn!(mirror = run.name, "{note}");
    }
    memory.followed = Some((catalog, offset, notes.clone()));
    Ok((notes, has_changed))
}

/// Commits batches until the catalog asks for no more. Returns its notes, the metadata's offset then, and whether there was a batch.
pub(crate) async fn follow(
    mirrors: &Mirrors,
    name: &str,
    catalog: &Catalog,
) -> Result<(Vec<String>, Offset, bool), String> {
    let mut has_changed = false;
    loop {
        let planned = mirrors.commit(|image| {
            let ids = Vec::from_iter((0..plan::NEW_TOPICS_MAX).map(|_| mirrors.host.new_topic_id()));
            let (records, notes) =
                plan::follow(image, mirrors.context(), name, catalog, (&ids, mirrors.host.now().wall));
            let last = records.is_empty().then(|| (notes, image.offset()));
            Ok((records, last))
        });
        match planned.await.map_err(|refusal| refusal.message)? {
            Some((notes, offset)) => return Ok((notes, offset, has_changed)),
            None => has_changed = true,
        }
    }
}

/// How many offsets each promoted topic has gained at the source since.
async fn grown(
    source: &Source,
    image: &MetadataImage,
    run: &Running,
) -> Result<SortedMap<TopicId, i64>, String> {
    let mut promoted = plan::members(image, &run.name);
    promoted.retain(|(_, copy)| matches!(copy.phase, MirrorPhase::Promoted(_)));
    let mut grown = SortedMap::new();
    if promoted.is_empty() {
        return Ok(grown);
    }
    let found =
        source.ends(&Vec::from_iter(promoted.iter().map(|(topic, _)| topic.name.to_string()))).await?;
    for (topic, copy) in promoted {
        // The topic may be gone from the source by now.
        let (MirrorPhase::Promoted(ends), Some(Ok(now))) = (&copy.phase, found.get(&*topic.name)) else {
            continue;
        };
        let then = ends.iter().copied().chain(std::iter::repeat(Offset::ZERO));
        let gains = now.partitions.iter().zip(then).map(|(now, then)| (now.end.0 - then.0).max(0));
        let offsets = gains.fold(0, i64::saturating_add);
        if offsets > 0 {
            if !run.syncing.seen.lock().grown.contains_key(&topic.id) {
                let (mirror, topic) = (&run.name, &*topic.name);
                tracing::warn!(
                    mirror,
                    topic,
                    offsets,
                    "somebody still writes to a promoted topic at the source; that is not copied"
                );
            }
            grown.insert(topic.id, offsets);
        }
    }
    Ok(grown)
}
