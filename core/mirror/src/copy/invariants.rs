//! Consistency checks for the internal maps of a [`MirrorCopier`].

use super::Copier;

impl Copier {
    /// Panics if the copier's maps are inconsistent, or if an active partition has no timer, request or poll
    /// that will advance it.
    pub(super) fn assert_invariants(&self) {
        assert_eq!(self.timers.len(), self.due.len(), "each timer has its partition");
        assert!(self.timers.iter().all(|(at, id)| self.due.get(id) == Some(at)), "a partition has one timer");
        assert!(
            self.told.keys().all(|id| self.parts.contains_key(id)),
            "only assigned partitions have a reported stop"
        );
        for (broker, link) in &self.links {
            for id in link.wanted_partitions() {
                let its_link = self.parts.get(&id).and_then(|part| part.link);
                assert_eq!(its_link, Some(*broker), "a link requests only partitions that refer to it: {id:?}");
            }
        }
        for (id, part) in &self.parts {
            let wanted = &part.wanted;
            assert_eq!(wanted.id, *id, "a partition is stored under its own id");
            assert_eq!(
                self.by_name.get(&wanted.topic),
                Some(&id.topic_id),
                "each topic is indexed by its name"
            );
            assert!(self.by_source_id.contains_key(&wanted.source_id), "each topic is indexed by its source id");
            let is_located =
                self.unlocated.contains(id) || self.locating.as_ref().is_some_and(|it| it.contains(id));
            let has_link = part.link.is_some_and(|broker| self.links.contains_key(&broker));
            let goes_on = self.touched.contains(id) || self.due.contains_key(id) || is_located || has_link;
            assert!(goes_on || !wanted.is_active, "an active partition always has pending work: {id:?}");
        }
    }
}
