//! Oracles for the nodes' metadata images.

use crate::whole::history::RunHistory;
use highwater_core::ids::{BrokerId, Offset, TopicId};
use highwater_core::metadata::{BrokerState, ConfigResource, MetadataImage};
use highwater_core::sorted::{SortedMap, SortedSet};

/// Whether an operator has recovered a lost quorum between two offsets of the metadata log. The recovery skips
/// billions of offsets, and undoes the changes that its survivor lacks, so neither image continues the other.
const fn has_recovery_between(one: Offset, other: Offset) -> bool {
    one.0.abs_diff(other.0) > i32::MAX as u64
}

/// O37: checks that two nodes that have applied the metadata log up to the same offset have equal images. Each
/// argument is a node id and that node's image.
pub fn check_images_equal(one: (i32, &MetadataImage), other: (i32, &MetadataImage)) -> Result<(), String> {
    if one.1.offset() == other.1.offset() && one.1 != other.1 {
        return Err(format!(
            "at offset {} nodes {} and {} hold different metadata",
            one.1.offset(),
            one.0,
            other.0
        ));
    }
    Ok(())
}

/// O37: checks that a snapshot of `image` restores to an equal image, and that a snapshot of `before` plus the
/// delta to `image` does too, unless a lost quorum was recovered in between.
pub fn check_snapshot_and_delta(before: &MetadataImage, image: &MetadataImage) -> Result<(), String> {
    image.assert_invariants();
    let offset = image.offset();
    if MetadataImage::restore(&image.snapshot(), offset) != *image {
        return Err(format!("a snapshot at offset {offset} restores metadata that differ from the log's"));
    }
    if has_recovery_between(before.offset(), offset) {
        return Ok(());
    }
    let changes = image.changes_since(before);
    if MetadataImage::restore(before.snapshot().iter().chain(&changes), offset) != *image {
        return Err(format!(
            "{changes:?} do not lead from the metadata of offset {} to those of {offset}",
            before.offset()
        ));
    }
    Ok(())
}

/// O38: checks that a broker's epoch never decreases along the metadata log, and that no fenced broker leads a
/// partition. `known` records, for each broker, the highest offset observed and the broker's epoch at that
/// offset. Lagging nodes may have older epochs. O90 compares the epochs across the recovery of a lost quorum.
pub fn check_brokers(
    node: i32,
    image: &MetadataImage,
    known: &mut SortedMap<BrokerId, (Offset, i64)>,
) -> Result<(), String> {
    for (id, registration) in image.brokers() {
        let epoch = registration.epoch.0;
        let (seen_offset, newest) = *known.entry(id).or_insert((image.offset(), epoch));
        let is_monotonic = if image.offset() >= seen_offset { epoch >= newest } else { epoch <= newest };
        if !is_monotonic && !has_recovery_between(seen_offset, image.offset()) {
            let offset = image.offset();
            return Err(format!(
                "broker {id} has epoch {newest} at offset {seen_offset} and, on node {node}, {epoch} at {offset}"
            ));
        }
        if image.offset() >= seen_offset {
            known.insert(id, (image.offset(), epoch));
        }
    }
    for topic in image.topics() {
        for (partition, state) in topic.partitions.iter() {
            let Some(leader) = state.leader else { continue };
            let is_fenced = image.broker(leader).is_none_or(|broker| broker.state == BrokerState::Fenced);
            if is_fenced {
                return Err(format!("{} {partition} is led by broker {leader}, which is fenced", topic.name));
            }
        }
    }
    Ok(())
}

/// O46: checks that every topic deletion and config change acknowledged to an operator is in effect. Call only
/// after all nodes' metadata have converged.
pub fn check_acknowledged_changes(history: &RunHistory, image: &MetadataImage) -> Result<(), String> {
    if let Some(id) = history.deleted_topics.iter().find(|id| image.topic_by_id(TopicId(id.0)).is_some()) {
        return Err(format!("the deletion of topic {id:?} was acknowledged, but the topic exists"));
    }
    for ((topic, name), setting) in &history.settings {
        let resource = ConfigResource::Topic(TopicId(topic.0));
        let value = image.config(&resource).get(name);
        if value != setting.acked.as_ref() && !value.is_some_and(|value| setting.unknown.contains(value)) {
            return Err(format!("{name} is {value:?}, but its history is {setting:?}"));
        }
    }
    Ok(())
}

/// The observed lifetime of one topic id in the metadata log.
#[derive(Clone, Debug)]
struct KnownTopic {
    name: String,
    /// The lowest metadata offset at which the topic was observed to exist.
    first_seen_at: Offset,
    /// The lowest metadata offset at which the topic was observed to be deleted, if any.
    deleted_at: Option<Offset>,
}

/// Every topic that was observed in any metadata image of the run.
#[derive(Debug, Default)]
pub struct KnownTopics {
    by_id: SortedMap<TopicId, KnownTopic>,
    /// The metadata offsets of the images that were already checked for reused topic ids. One check per offset
    /// suffices, because images at the same offset are equal (O37).
    checked_offsets: SortedSet<Offset>,
}

/// O12: checks that a topic id always belongs to one topic name and never reappears after the topic's deletion.
/// A topic recreated under the same name must have a new id. The recovery of a lost quorum starts a new history.
pub fn check_topic_ids_not_reused(image: &MetadataImage, known: &mut KnownTopics) -> Result<(), String> {
    let offset = image.offset();
    if let Some(newest) = known.checked_offsets.last().filter(|newest| has_recovery_between(**newest, offset))
    {
        if offset < *newest {
            return Ok(());
        }
        known.by_id.clear();
    }
    if !known.checked_offsets.insert(offset) {
        return Ok(());
    }
    for topic in image.topics() {
        let first = || KnownTopic { name: topic.name.to_string(), first_seen_at: offset, deleted_at: None };
        let seen = known.by_id.entry(topic.id).or_insert_with(first);
        seen.first_seen_at = seen.first_seen_at.min(offset);
        let name = &topic.name;
        if seen.name != **name {
            return Err(format!("the id of topic {} now belongs to {name}", seen.name));
        }
        if seen.deleted_at.is_some_and(|deleted_at| deleted_at <= offset) {
            return Err(format!(
                "topic {name} was deleted at offset {:?} but exists at {offset}",
                seen.deleted_at
            ));
        }
    }
    for (id, seen) in &mut known.by_id {
        if offset > seen.first_seen_at && image.topic_by_id(*id).is_none() {
            seen.deleted_at = Some(seen.deleted_at.map_or(offset, |deleted_at| deleted_at.min(offset)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::metadata::Record;
    use highwater_protocol::Uuid;

    #[test]
    fn reused_topic_id_is_detected() {
        let id = TopicId([7; 16]);
        let topic = |name: &str| Record::Topic { name: name.to_owned(), id };
        let without = MetadataImage::default();
        let with = without.replayed([&topic("a")]);
        let deleted = with.replayed([&Record::RemoveTopic { id }]);
        let recreated = deleted.replayed([&topic("a")]);
        let renamed = deleted.replayed([&topic("b")]);
        let check_all = |images: &[&MetadataImage]| {
            let mut known = KnownTopics::default();
            images.iter().try_for_each(|image| check_topic_ids_not_reused(image, &mut known))
        };
        assert_eq!(check_all(&[&without, &with, &deleted]), Ok(()));
        assert_eq!(check_all(&[&deleted, &without, &with]), Ok(()), "lagging nodes may be observed later");
        assert!(check_all(&[&with, &deleted, &recreated]).is_err());
        assert!(check_all(&[&with, &recreated]).is_ok(), "the deletion was not observed");
        assert!(check_all(&[&with, &renamed]).is_err());
    }

    #[test]
    fn lost_acknowledged_change_is_detected() {
        let (id, uuid) = (TopicId([7; 16]), Uuid([7; 16]));
        let value = Some("1024".to_owned());
        let config = Record::Config {
            resource: ConfigResource::Topic(id),
            name: "segment.bytes".to_owned(),
            value: value.clone(),
        };
        let before = MetadataImage::default().replayed([&Record::Topic { name: "a".to_owned(), id }]);
        let after = before.replayed([&config]);
        let mut history = RunHistory::default();
        let setting = history.settings.entry((uuid, "segment.bytes".to_owned())).or_default();
        setting.acked = value;
        assert_eq!(check_acknowledged_changes(&history, &after), Ok(()));
        assert!(check_acknowledged_changes(&history, &before).is_err());
        history.deleted_topics.insert(uuid);
        assert!(check_acknowledged_changes(&history, &after).is_err());
    }
}
