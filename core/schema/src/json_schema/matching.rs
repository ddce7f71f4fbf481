//! Maximum bipartite matching between the subschemas (parts) of a writer's and a reader's `allOf`, `anyOf` or
//! `oneOf`.

use std::collections::VecDeque;

#[derive(Debug)]
pub(super) struct Matching {
    /// For each of the writer's subschemas, the index of the reader's subschema that it is matched with.
    pub(super) of_writer: Vec<Option<usize>>,
    pub(super) of_reader: Vec<Option<usize>>,
    pub(super) pairs: usize,
}

impl Matching {
    pub(super) fn new(writers: usize, readers: usize) -> Matching {
        Matching { of_writer: vec![None; writers], of_reader: vec![None; readers], pairs: 0 }
    }

    /// Whether every subschema on the side with fewer subschemas is matched.
    pub(super) fn is_complete(&self) -> bool {
        self.pairs == self.of_writer.len().min(self.of_reader.len())
    }

    pub(super) fn pair(&mut self, writer: usize, reader: usize) {
        assert!(
            self.of_writer[writer].is_none() && self.of_reader[reader].is_none(),
            "both parts must be unmatched"
        );
        self.of_writer[writer] = Some(reader);
        self.of_reader[reader] = Some(writer);
        self.pairs += 1;
    }

    /// Searches for an augmenting path from the writer's unmatched subschema `start`, and rematches other
    /// subschemas if that frees a partner for it.
    ///
    /// `partners` returns all compatible reader subschemas of a writer subschema at once. Its results are
    /// provisional, so querying one pair at a time would cost one round of the comparison per pair.
    pub(super) fn extend<E>(
        &mut self,
        start: usize,
        partners: &mut dyn FnMut(usize) -> Result<Vec<usize>, E>,
    ) -> Result<(), E> {
        let mut reached_from = vec![None; self.of_reader.len()];
        let mut waiting = VecDeque::from([start]);
        while let Some(writer) = waiting.pop_front() {
            for reader in partners(writer)? {
                if reached_from[reader].is_some() {
                    continue;
                }
                reached_from[reader] = Some(writer);
                match self.of_reader[reader] {
                    Some(rival) => waiting.push_back(rival),
                    None => {
                        self.shift(reader, &reached_from);
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Walks an augmenting path backwards from the reader's unmatched subschema `free`, and matches each writer
    /// subschema on the path with the reader subschema that it reached.
    fn shift(&mut self, free: usize, reached_from: &[Option<usize>]) {
        let mut next = Some(free);
        while let Some(reader) = next {
            let writer = reached_from[reader].expect("the search visited this part");
            self.of_reader[reader] = Some(writer);
            next = self.of_writer[writer].replace(reader);
        }
        self.pairs += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_graph_of_three_and_three_is_matched_if_it_can_be() {
        let orders = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
        for edges in 0..512 {
            let fits = |writer: usize, reader: usize| edges >> (writer * 3 + reader) & 1 == 1;
            let mut partners = |writer| Ok::<_, ()>((0..3).filter(|&reader| fits(writer, reader)).collect());
            let mut matching = Matching::new(3, 3);
            for writer in 0..3 {
                matching.extend(writer, &mut partners).unwrap();
            }
            let is_possible = orders.iter().any(|order| (0..3).all(|writer| fits(writer, order[writer])));
            assert_eq!(matching.is_complete(), is_possible, "{edges:09b}");
        }
    }
}
