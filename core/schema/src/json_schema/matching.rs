//! Maximum bipartite matching between the subschemas (parts) of a writer's and a reader's `allOf`, `anyOf` or
//! `oneOf`.

use std::collections::VecDeque;

#[derive(Debug)]
pub(super) struct BipartiteMatching {
    /// For each subschema of the writer's `allOf`, `anyOf` or `oneOf`, the index of the reader's subschema that
    /// it is matched with, or `None` if it is unmatched.
    pub(super) writer_partners: Vec<Option<usize>>,
    pub(super) reader_partners: Vec<Option<usize>>,
    pub(super) pair_count: usize,
}

impl BipartiteMatching {
    pub(super) fn new(writers: usize, readers: usize) -> BipartiteMatching {
        BipartiteMatching {
            writer_partners: vec![None; writers],
            reader_partners: vec![None; readers],
            pair_count: 0,
        }
    }

    /// Whether the matching covers every subschema of the writer or every subschema of the reader, whichever
    /// has fewer.
    pub(super) fn is_complete(&self) -> bool {
        self.pair_count == self.writer_partners.len().min(self.reader_partners.len())
    }

    pub(super) fn pair(&mut self, writer: usize, reader: usize) {
        assert!(
            self.writer_partners[writer].is_none() && self.reader_partners[reader].is_none(),
            "both parts must be unmatched"
        );
        self.writer_partners[writer] = Some(reader);
        self.reader_partners[reader] = Some(writer);
        self.pair_count += 1;
    }

    /// Tries to match the writer's unmatched subschema `start` with one of the reader's, by searching for an
    /// augmenting path. Rematches other subschemas if that frees a partner, and changes nothing if there is no
    /// such path.
    ///
    /// `partners` takes the index of a writer subschema, and returns the indexes of all compatible reader
    /// subschemas at once. The comparison evaluates a newly queried pair only later and then repeats the
    /// matching, so querying one pair at a time would repeat it once per pair.
    pub(super) fn augment<E>(
        &mut self,
        start: usize,
        partners: &mut dyn FnMut(usize) -> Result<Vec<usize>, E>,
    ) -> Result<(), E> {
        let mut reached_from = vec![None; self.reader_partners.len()];
        let mut queue = VecDeque::from([start]);
        while let Some(writer) = queue.pop_front() {
            for reader in partners(writer)? {
                if reached_from[reader].is_some() {
                    continue;
                }
                reached_from[reader] = Some(writer);
                match self.reader_partners[reader] {
                    Some(current_partner) => queue.push_back(current_partner),
                    None => {
                        self.apply_augmenting_path(reader, &reached_from);
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds one pair to the matching by applying an augmenting path that ends at the reader's unmatched
    /// subschema `free`. For each reader subschema, `reached_from` holds the writer subschema from which the
    /// search reached it. Each reader subschema on the path becomes the partner of that writer subschema.
    fn apply_augmenting_path(&mut self, free: usize, reached_from: &[Option<usize>]) {
        let mut next = Some(free);
        while let Some(reader) = next {
            let writer = reached_from[reader].expect("the search visited this part");
            self.reader_partners[reader] = Some(writer);
            next = self.writer_partners[writer].replace(reader);
        }
        self.pair_count += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_is_complete_for_every_three_by_three_graph_that_allows_it() {
        let permutations = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
        for edges in 0..512 {
            let has_edge = |writer: usize, reader: usize| edges >> (writer * 3 + reader) & 1 == 1;
            let mut partners =
                |writer| Ok::<_, ()>((0..3).filter(|&reader| has_edge(writer, reader)).collect());
            let mut matching = BipartiteMatching::new(3, 3);
            for writer in 0..3 {
                matching.augment(writer, &mut partners).unwrap();
            }
            let is_possible =
                permutations.iter().any(|order| (0..3).all(|writer| has_edge(writer, order[writer])));
            assert_eq!(matching.is_complete(), is_possible, "{edges:09b}");
        }
    }
}
