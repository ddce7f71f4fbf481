//! What the maps of a [`Copier`] have to agree on.

use super::Copier;

impl Copier {
    /// Panics unless its maps agree, and each active partition waits for something that will come.
    pub(super) fn assert_invariants(&self) {
        assert_eq!(self.timers.len(), self.due.len(), "each timer has its partition");
        assert!(self.timers.iter().all(|(at, id)| self.due.get(id) == Some(at)), "a partition has one timer");
        assert!(
            self.told.keys().all(|id| self.parts.contains_key(id)),
            "only assigned partitions have stopped"
        );
        for (broker, link) in &self.links {
            for id in link.wanted_partitions() {
                let its_link = self.parts.get(&id).and_then(|part| part.link);
                assert_eq!(its_link, Some(*broker), "a link asks only for partitions that know it: {id:?}");
            }
        }
        for (id, part) in &self.parts {
            let wanted = &part.wanted;
            assert_eq!(wanted.id, *id, "a partition stands under its id");
            assert_eq!(
                self.by_name.get(&wanted.topic),
                Some(&id.topic_id),
                "answers find a topic by its name"
            );
            assert!(self.by_source_id.contains_key(&wanted.source_id), "answers find a topic by its id");
            let is_located =
                self.unlocated.contains(id) || self.locating.as_ref().is_some_and(|it| it.contains(id));
            let has_link = part.link.is_some_and(|broker| self.links.contains_key(&broker));
            let goes_on = self.touched.contains(id) || self.due.contains_key(id) || is_located || has_link;
            assert!(goes_on || !wanted.is_active, "an active partition is never forgotten: {id:?}");
        }
    }
}
