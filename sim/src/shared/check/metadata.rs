//! Oracles for the nodes' metadata images.

use crate::whole::history::History;
use highwater_core::ids::{BrokerId, Offset, TopicId};
use highwater_core::metadata::{BrokerState, ConfigResource, MetadataImage};
use highwater_core::sorted::{SortedMap, SortedSet};

/// O37: checks that two nodes that have applied the metadata log up to the same offset have equal images. Each
/// argument is a node id and that node's image.
pub fn images_are_equal(one: (i32, &MetadataImage), other: (i32, &MetadataImage)) -> Result<(), String> {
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
/// delta to `image` does too.
pub fn snapshot_and_difference_are_whole(
    before: &MetadataImage,
    image: &MetadataImage,
) -> Result<(), String> {
    image.assert_invariants();
    let offset = image.offset();
    if MetadataImage::restore(&image.snapshot(), offset) != *image {
        return Err(format!("a snapshot at offset {offset} restores metadata that differ from the log's"));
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
/// offset. Lagging nodes may have older epochs.
pub fn brokers_are_sound(
    node: i32,
    image: &MetadataImage,
    known: &mut SortedMap<BrokerId, (Offset, i64)>,
) -> Result<(), String> {
    for (id, registration) in image.brokers() {
        let epoch = registration.epoch.0;
        let (at, newest) = *known.entry(id).or_insert((image.offset(), epoch));
        let is_sound = if image.offset() >= at { epoch >= newest } else { epoch <= newest };
        if !is_sound {
            let offset = image.offset();
            return Err(format!(
                "broker {id} has epoch {newest} at offset {at} and, on node {node}, {epoch} at {offset}"
            ));
        }
        if image.offset() >= at {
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
pub fn acknowledged_changes_hold(history: &History, image: &MetadataImage) -> Result<(), String> {
    if let Some(id) = history.deleted.iter().find(|id| image.topic_by_id(TopicId(id.0)).is_some()) {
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
    since: Offset,
    /// The lowest metadata offset at which the topic was observed to be deleted, if any.
    gone_at: Option<Offset>,
}

/// Every topic that was observed in any metadata image of the run.
#[derive(Debug, Default)]
pub struct KnownTopics {
    by_id: SortedMap<TopicId, KnownTopic>,
    /// The offsets of the images already checked. One check per offset suffices, because images at the same
    /// offset are equal (O37).
    judged: SortedSet<Offset>,
    /// The topics that an operator restores. They are exempt from the check, because they reappear with their
    /// old id.
    pub restored: SortedSet<TopicId>,
}

/// O12: checks that a topic id always belongs to one topic name and never reappears after the topic's deletion.
/// A topic recreated under the same name must have a new id.
pub fn topic_ids_are_used_once(image: &MetadataImage, known: &mut KnownTopics) -> Result<(), String> {
    let at = image.offset();
    if !known.judged.insert(at) {
        return Ok(());
    }
    for topic in image.topics().filter(|topic| !known.restored.contains(&topic.id)) {
        let first = || KnownTopic { name: topic.name.to_string(), since: at, gone_at: None };
        let seen = known.by_id.entry(topic.id).or_insert_with(first);
        seen.since = seen.since.min(at);
        let name = &topic.name;
        if seen.name != **name {
            return Err(format!("the id of topic {} now belongs to {name}", seen.name));
        }
        if seen.gone_at.is_some_and(|gone_at| gone_at <= at) {
            return Err(format!(
                "topic {name} was deleted at offset {:?} but exists at {at}",
                seen.gone_at
            ));
        }
    }
    for (id, seen) in &mut known.by_id {
        if at > seen.since && image.topic_by_id(*id).is_none() {
            seen.gone_at = Some(seen.gone_at.map_or(at, |gone_at| gone_at.min(at)));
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
    fn a_topic_id_that_comes_back_is_noticed() {
        let id = TopicId([7; 16]);
        let topic = |name: &str| Record::Topic { name: name.to_owned(), id };
        let without = MetadataImage::default();
        let with = without.replayed([&topic("a")]);
        let other = with.replayed([&Record::RemoveTopic { id }]);
        let back = other.replayed([&topic("a")]);
        let renamed = other.replayed([&topic("b")]);
        let judge_all = |images: &[&MetadataImage]| {
            let mut known = KnownTopics::default();
            images.iter().try_for_each(|image| topic_ids_are_used_once(image, &mut known))
        };
        assert_eq!(judge_all(&[&without, &with, &other]), Ok(()));
        assert_eq!(judge_all(&[&other, &without, &with]), Ok(()), "lagging nodes may be observed later");
        assert!(judge_all(&[&with, &other, &back]).is_err());
        assert!(judge_all(&[&with, &back]).is_ok(), "the deletion was not observed");
        assert!(judge_all(&[&with, &renamed]).is_err());
    }

    #[test]
    fn an_acknowledged_change_that_does_not_hold_is_noticed() {
        let (id, uuid) = (TopicId([7; 16]), Uuid([7; 16]));
        let value = Some("1024".to_owned());
        let config = Record::Config {
            resource: ConfigResource::Topic(id),
            name: "segment.bytes".to_owned(),
            value: value.clone(),
        };
        let before = MetadataImage::default().replayed([&Record::Topic { name: "a".to_owned(), id }]);
        let after = before.replayed([&config]);
        let mut history = History::default();
        let setting = history.settings.entry((uuid, "segment.bytes".to_owned())).or_default();
        setting.acked = value;
        assert_eq!(acknowledged_changes_hold(&history, &after), Ok(()));
        assert!(acknowledged_changes_hold(&history, &before).is_err());
        history.deleted.insert(uuid);
        assert!(acknowledged_changes_hold(&history, &after).is_err());
    }
}
