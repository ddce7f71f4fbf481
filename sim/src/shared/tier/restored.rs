//! O75: plans a restore from a copy of the bucket, and compares the logs that the restore would produce with
//! the committed logs.

use super::pieces::{CommittedBatch, Ledger, StoredList, StoredPiece};
use super::store::Objects;
use bytes::Bytes;
use highwater_core::batch::Content;
use highwater_core::coordinator::Coordinator;
use highwater_core::coordinator::group::GroupCoordinator;
use highwater_core::coordinator::hosted::{records_of, replay_own};
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use highwater_core::coordinator::share_state::ShareStateCoordinator;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::tier::Pointer;
use highwater_core::time::Timestamp;
use highwater_tier::backup;
use highwater_tier::memory::{MemoryStore, finish};
use highwater_tier::restore::{self, Options, PartitionEnd, Plan, Progress, Scope};

/// Checks a restore from the newest backup, and returns `false` if no backup exists. Writes the restore's
/// repairs into `copy`.
///
/// `history_of` returns `None` for a partition that may have lost records.
pub fn restore_is_sound<'a>(
    copy: &MemoryStore,
    now: Timestamp,
    ledger_of: impl Fn(TopicPartition) -> Option<Ledger<'a>>,
) -> Result<bool, String> {
    let Some((image, plan)) = finish(plan_restore(copy, now))? else { return Ok(false) };
    let objects: Objects = copy.objects().into_iter().collect();
    for end in &plan.partitions {
        let about =
            |what: String| format!("{}-{} after a restore: {what}", end.topic, end.partition.partition);
        let batches = restored_log(&objects, end, ledger_of(end.partition)).map_err(about)?;
        match &*end.topic {
            OFFSETS_TOPIC => groups_fit(&image, &batches).map_err(about)?,
            SHARE_STATE_TOPIC => share_groups_fit(&image, &batches).map_err(about)?,
            _ => {}
        }
    }
    Ok(true)
}

async fn plan_restore(copy: &MemoryStore, now: Timestamp) -> Result<Option<(MetadataImage, Plan)>, String> {
    let failed = |error| format!("a restore fails: {error}");
    let names = backup::list(copy).await.map_err(failed)?;
    let Some(chosen) = restore::newest_backup(copy, &names, None).await.map_err(failed)? else {
        return Ok(None);
    };
    let options = Options {
        generation: chosen.backup.name.generation + 1,
        metadata_offset: Offset::ZERO,
        compacts_by_default: false,
        downloads_all: false,
        // Exercises both ways of checking a partition without consuming a random number.
        checks_all: chosen.backup.name.offset.0 % 2 == 0,
        now,
        random: 0,
    };
    let progress = Progress::default();
    let plan =
        restore::plan(copy, &chosen.backup, Scope::Cluster, options, &progress).await.map_err(failed)?;
    if !chosen.unreadable.is_empty() || !plan.damage.is_empty() {
        return Err(format!("a restore cannot read {:?} and {:?}", chosen.unreadable, plan.damage));
    }
    plan.write_repairs(copy).await.map_err(failed)?;
    Ok(Some((chosen.backup.image, plan)))
}

/// Checks and returns the batches of a restored partition: the committed batches up to the backup's end offset,
/// followed by repairs that end every open transaction.
fn restored_log(
    objects: &Objects,
    end: &PartitionEnd,
    ledger: Option<Ledger<'_>>,
) -> Result<Vec<Bytes>, String> {
    let saved = end.saved.unwrap_or(Pointer::NONE);
    let restored = end.restored.unwrap_or(Pointer::NONE);
    if restored.start != saved.start || restored.end < saved.end {
        return Err(format!("its pointer is {restored:?}, and the backup has {saved:?}"));
    }
    let mut batches = Vec::new();
    for entry in &StoredList::read(objects, end.partition, &restored)?.pieces {
        let piece = StoredPiece::read(objects, end.partition, entry)?;
        if let Some(ledger) = ledger.filter(|_| entry.start < saved.end) {
            piece.equals(ledger)?;
        }
        batches.extend(piece.batches.into_iter().filter(|(header, _)| header.next_offset() > restored.start));
    }
    let log: Vec<_> = batches
        .iter()
        .map(|(header, bytes)| CommittedBatch { header: *header, content: Content::of(header, bytes) })
        .collect();
    for CommittedBatch { header, content } in &log {
        if *content != Content::Records || !header.attributes.is_transactional() || header.record_count == 0 {
            continue;
        }
        let outcome = Ledger { batches: &log, is_compacted: true }.outcome_of(header);
        let before = ledger.map_or(outcome, |ledger| ledger.outcome_of(header));
        if outcome.is_none() || outcome != before {
            return Err(format!(
                "the transaction at offset {} ends in {outcome:?}, and had ended in {before:?}",
                header.base_offset
            ));
        }
    }
    Ok(batches.into_iter().map(|(_, bytes)| bytes).collect())
}

/// Replays `batches` and returns the durable state that coordinator `C` would load from them.
fn replay<C: Coordinator>(batches: &[Bytes]) -> Result<C::Durable, String> {
    let mut durable = C::Durable::default();
    for batch in batches {
        for record in records_of(batch, Offset::ZERO).map_err(|error| error.to_string())?.0 {
            replay_own::<C>(&mut durable, &record).map_err(|error| format!("{error:?}"))?;
        }
    }
    Ok(durable)
}

fn saved_end(image: &MetadataImage, partition: TopicPartition) -> Offset {
    image.pointer(partition).map_or(Offset::ZERO, |pointer| pointer.end)
}

/// Checks that no committed group offset lies past the end of its restored partition. Such a group would skip
/// the first records written to the new cluster.
fn groups_fit(image: &MetadataImage, batches: &[Bytes]) -> Result<(), String> {
    for (group, topics) in &replay::<GroupCoordinator>(batches)?.offsets {
        for (name, offsets) in topics {
            let Some(topic) = image.topic(name) else { continue };
            for (index, committed) in offsets {
                let end = saved_end(image, TopicPartition { topic_id: topic.id, partition: *index });
                let is_of_topic = [topic.id.0, [0; 16]].contains(&committed.topic_id.0);
                if is_of_topic && committed.offset > end.0 {
                    return Err(format!(
                        "{group} is at offset {} of {name}-{index}, which ends at {end}",
                        committed.offset
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Checks that no share partition's start offset lies past the end of its restored partition.
fn share_groups_fit(image: &MetadataImage, batches: &[Bytes]) -> Result<(), String> {
    for (key, kept) in &replay::<ShareStateCoordinator>(batches)? {
        let is_restored = image.topic_by_id(key.partition.topic_id).is_some();
        let end = saved_end(image, key.partition);
        if let Some((_, start)) = kept.at.filter(|(_, start)| is_restored && *start > end) {
            return Err(format!("{key:?} is at offset {start} of a partition that ends at {end}"));
        }
    }
    Ok(())
}
