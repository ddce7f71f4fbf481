//! O75: plans a restore from a copy of the bucket, and compares the logs that the restore would produce with
//! the committed logs.

use super::chunks::{ChunkHistory, CommittedBatch, StoredChunk, StoredManifest};
use super::store::BucketObjects;
use bytes::Bytes;
use highwater_core::batch::BatchContent;
use highwater_core::coordinator::Coordinator;
use highwater_core::coordinator::group::GroupCoordinator;
use highwater_core::coordinator::hosted::{decode_log_entries, replay_if_owned};
use highwater_core::coordinator::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use highwater_core::coordinator::share_state::ShareStateCoordinator;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Timestamp;
use highwater_tier::backup;
use highwater_tier::memory::{MemoryStore, run_ready};
use highwater_tier::restore::{
    self, PartitionEnd, RestoreOptions, RestorePlan, RestoreProgress, RestoreScope,
};

/// O75: checks that a restore from the newest backup in `copy`, a copy of the bucket, yields a prefix of each
/// committed log, no open transaction, and no group offset beyond a log end. Returns `false` if no backup
/// exists. Writes the objects that the restore adds, such as markers for open transactions, into `copy`.
///
/// `history_of` returns a partition's committed batches, or `None` for a partition that may have lost records.
pub fn check_restore<'a>(
    copy: &MemoryStore,
    now: Timestamp,
    history_of: impl Fn(TopicPartition) -> Option<ChunkHistory<'a>>,
) -> Result<bool, String> {
    let Some((image, plan)) = run_ready(plan_restore(copy, now))? else { return Ok(false) };
    let objects: BucketObjects = copy.objects().into_iter().collect();
    for end in &plan.partitions {
        let with_context =
            |reason: String| format!("{}-{} after a restore: {reason}", end.topic, end.partition.partition);
        let batches = restored_log(&objects, end, history_of(end.partition)).map_err(with_context)?;
        match &*end.topic {
            OFFSETS_TOPIC => check_group_offsets(&image, &batches).map_err(with_context)?,
            SHARE_STATE_TOPIC => check_share_group_offsets(&image, &batches).map_err(with_context)?,
            _ => {}
        }
    }
    Ok(true)
}

async fn plan_restore(
    copy: &MemoryStore,
    now: Timestamp,
) -> Result<Option<(MetadataImage, RestorePlan)>, String> {
    let describe_error = |error| format!("a restore fails: {error}");
    let names = backup::list(copy).await.map_err(describe_error)?;
    let Some(chosen) = highwater_tier::history::newest_backup(copy, &names).await.map_err(describe_error)?
    else {
        return Ok(None);
    };
    let options = RestoreOptions {
        generation: chosen.backup.name.generation + 1,
        metadata_offset: Offset::ZERO,
        compact_by_default: false,
        download_all: false,
        // Exercises both ways of checking a partition without consuming a random number.
        verify_all: chosen.backup.name.offset.0 % 2 == 0,
        now,
        random: 0,
    };
    let progress = RestoreProgress::default();
    let plan = restore::plan(
        copy,
        &restore::RestoreState::from_backup(&chosen.backup),
        RestoreScope::Cluster,
        options,
        &progress,
    )
    .await
    .map_err(describe_error)?;
    if !chosen.unreadable.is_empty() || !plan.damage.is_empty() {
        return Err(format!("a restore cannot read {:?} and {:?}", chosen.unreadable, plan.damage));
    }
    plan.write_repairs(copy).await.map_err(describe_error)?;
    Ok(Some((chosen.backup.image, plan)))
}

/// Returns the batches of a partition that was restored from a backup, after checking that every transaction in
/// them has ended. If `history` is given, the batches up to the backup's end offset must also match the
/// committed batches, and each transaction must have its original outcome.
fn restored_log(
    objects: &BucketObjects,
    end: &PartitionEnd,
    history: Option<ChunkHistory<'_>>,
) -> Result<Vec<Bytes>, String> {
    let saved = end.saved.unwrap_or(ManifestPointer::NONE);
    let restored = end.restored.unwrap_or(ManifestPointer::NONE);
    if restored.start != saved.start || restored.end < saved.end {
        return Err(format!("its pointer is {restored:?}, and the backup has {saved:?}"));
    }
    let mut batches = Vec::new();
    for entry in &StoredManifest::read(objects, end.partition, &restored)?.chunks {
        let chunk = StoredChunk::read(objects, end.partition, entry)?;
        if let Some(history) = history.filter(|_| entry.start < saved.end) {
            chunk.check_matches_committed(history)?;
        }
        batches.extend(chunk.batches.into_iter().filter(|(header, _)| header.next_offset() > restored.start));
    }
    let log: Vec<_> = batches
        .iter()
        .map(|(header, bytes)| CommittedBatch {
            header: *header,
            content: BatchContent::from_batch(header, bytes),
        })
        .collect();
    for CommittedBatch { header, content } in &log {
        if *content != BatchContent::Records
            || !header.attributes.is_transactional()
            || header.record_count == 0
        {
            continue;
        }
        let outcome = ChunkHistory { batches: &log, is_compacted: true }.outcome_of(header);
        let original_outcome = history.map_or(outcome, |history| history.outcome_of(header));
        if outcome.is_none() || outcome != original_outcome {
            return Err(format!(
                "the transaction at offset {} ends in {outcome:?}, and had ended in {original_outcome:?}",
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
        for record in decode_log_entries(batch, Offset::ZERO).map_err(|error| error.to_string())?.0 {
            replay_if_owned::<C>(&mut durable, &record).map_err(|error| format!("{error:?}"))?;
        }
    }
    Ok(durable)
}

fn saved_end(image: &MetadataImage, partition: TopicPartition) -> Offset {
    image.pointer(partition).map_or(Offset::ZERO, |pointer| pointer.end)
}

/// Checks that no committed group offset exceeds its partition's end offset in the backup's metadata, `image`.
/// Such a group would skip the first records written to the new cluster. `batches` is the restored log of one
/// `__consumer_offsets` partition.
fn check_group_offsets(image: &MetadataImage, batches: &[Bytes]) -> Result<(), String> {
    for (group, topics) in &replay::<GroupCoordinator>(batches)?.offsets {
        for (name, offsets) in topics {
            let Some(topic) = image.topic(name) else { continue };
            for (index, committed) in offsets {
                let end = saved_end(image, TopicPartition { topic_id: topic.id, partition: *index });
                let is_same_topic = [topic.id.0, [0; 16]].contains(&committed.topic_id.0);
                if is_same_topic && committed.offset > end.0 {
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

/// Checks that no share partition's start offset exceeds its partition's end offset in the backup's metadata,
/// `image`. `batches` is the restored log of one `__share_group_state` partition.
fn check_share_group_offsets(image: &MetadataImage, batches: &[Bytes]) -> Result<(), String> {
    for (key, persisted) in &replay::<ShareStateCoordinator>(batches)? {
        let is_restored = image.topic_by_id(key.partition.topic_id).is_some();
        let end = saved_end(image, key.partition);
        if let Some((_, start)) =
            persisted.revision_and_start.filter(|(_, start)| is_restored && *start > end)
        {
            return Err(format!("{key:?} is at offset {start} of a partition that ends at {end}"));
        }
    }
    Ok(())
}
