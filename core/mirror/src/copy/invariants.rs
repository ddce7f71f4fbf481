//! Consistency checks for the internal maps of a [`MirrorCopier`].

use super::MirrorCopier;

impl MirrorCopier {
    /// Panics if the maps of this `MirrorCopier` are inconsistent, or if a partition that should be copying has
    /// no timer, request or poll that will advance it.
    pub(super) fn assert_invariants(&self) {
        assert_eq!(self.timers.len(), self.timer_by_partition.len(), "each timer has its partition");
        assert!(
            self.timers.iter().all(|(at, id)| self.timer_by_partition.get(id) == Some(at)),
            "a partition has one timer"
        );
        assert!(
            self.reported_stops.keys().all(|id| self.partitions.contains_key(id)),
            "only assigned partitions have a reported stop"
        );
        for (broker, link) in &self.links {
            for id in link.active_partitions() {
                let linked_broker = self.partitions.get(&id).and_then(|copier| copier.link);
                assert_eq!(
                    linked_broker,
                    Some(*broker),
                    "a link requests only partitions that refer to it: {id:?}"
                );
            }
        }
        for (id, copier) in &self.partitions {
            copier.assert_invariants();
            let desired = &copier.desired;
            assert_eq!(desired.id, *id, "a partition is stored under its own id");
            assert_eq!(
                self.topic_ids_by_name.get(&desired.topic),
                Some(&id.topic_id),
                "each topic is indexed by its name"
            );
            assert!(
                self.topic_ids_by_source_id.contains_key(&desired.source_id),
                "each topic is indexed by its source id"
            );
            let awaits_metadata = self.awaiting_metadata.contains(id)
                || self.metadata_in_flight.as_ref().is_some_and(|it| it.contains(id));
            let has_link = copier.link.is_some_and(|broker| self.links.contains_key(&broker));
            let has_pending_work = self.dirty.contains(id)
                || self.timer_by_partition.contains_key(id)
                || awaits_metadata
                || has_link;
            assert!(
                has_pending_work || !desired.is_active,
                "an active partition always has pending work: {id:?}"
            );
        }
    }
}
