//! The compatibility rules for the combination keywords `allOf`, `anyOf` and `oneOf`.

use std::collections::BTreeMap;

use super::{BreakingChange, Incompatibility, IncompatibilityCause, PairChecker};
use crate::json_schema::matching::BipartiteMatching;
use crate::json_schema::model::{Combinator, NodeId, NodeShape, SubschemaCombination};
use crate::json_schema::path::PathStep;
use crate::limits::BudgetExhausted;

impl<'a> PairChecker<'_, 'a> {
    /// Checks a writer's and a reader's schema node of different kinds, and records a `TYPE_CHANGED`
    /// incompatibility unless one of these conditions holds:
    ///
    /// - The writer's node is an `allOf` or has a single subschema, and one of its subschemas is compatible
    ///   with the reader's node.
    /// - The reader's node is an `anyOf` or `oneOf` or has a single subschema, and one of its subschemas is
    ///   compatible with the writer's node.
    /// - Both nodes represent Kafka Connect bytes.
    pub(super) fn check_different_shapes(
        &mut self,
        writer: &'a NodeShape,
        reader: &'a NodeShape,
    ) -> Result<(), BudgetExhausted> {
        let candidates: Vec<(NodeId, NodeId)> = match (writer, reader) {
            (NodeShape::Combined(all), _) if all.is_single || all.combinator == Combinator::All => {
                all.compared_parts.iter().map(|&part| (part, self.pair.reader)).collect()
            }
            (_, NodeShape::Combined(any)) if any.is_single || any.combinator != Combinator::All => {
                any.compared_parts.iter().map(|&part| (self.pair.writer, part)).collect()
            }
            _ => Vec::new(),
        };
        let mut is_any_compatible = false;
        // Query all candidates without short-circuiting. A new pair is assumed compatible and evaluated later,
        // so each candidate that was skipped now could cause another evaluation of this pair.
        for &(writer_node, reader_node) in &candidates {
            is_any_compatible |= self.is_compatible(writer_node, reader_node)?;
        }
        let are_bytes = self.writer.nodes[self.pair.writer].is_connect_bytes
            && self.reader.nodes[self.pair.reader].is_connect_bytes;
        if !is_any_compatible && !are_bytes && !self.report_similar_pair(&candidates, "TYPE_CHANGED") {
            self.reject_type("TYPE_CHANGED");
        }
        Ok(())
    }

    pub(super) fn check_combinations(
        &mut self,
        writer: &'a SubschemaCombination,
        reader: &'a SubschemaCombination,
    ) -> Result<(), BudgetExhausted> {
        let is_rule_same_or_wider = writer.combinator == reader.combinator
            || reader.combinator == Combinator::Any
            || (writer.is_single && (reader.is_single || reader.combinator == Combinator::One))
            || (reader.is_single && writer.combinator == Combinator::All);
        if !is_rule_same_or_wider {
            self.reject_type("COMBINED_TYPE_CHANGED");
            return Ok(());
        }
        if reader.compared_parts.len() > writer.compared_parts.len() && reader.combinator == Combinator::All {
            self.reject(PathStep::SameValue, "PRODUCT_TYPE_EXTENDED", BreakingChange::MoreConditions);
        } else if reader.compared_parts.len() < writer.compared_parts.len()
            && writer.combinator != Combinator::All
        {
            self.reject(PathStep::SameValue, "SUM_TYPE_NARROWED", BreakingChange::FewerAlternatives);
        }

        let matching = self.match_subschemas(&writer.compared_parts, &reader.compared_parts)?;
        if !matching.is_complete() {
            const CODE: &str = "COMBINED_TYPE_SUBSCHEMAS_CHANGED";
            let unmatched = |parts: &[NodeId], partners: &[Option<usize>]| -> Vec<NodeId> {
                parts
                    .iter()
                    .zip(partners)
                    .filter(|(_, partner)| partner.is_none())
                    .map(|(&part, _)| part)
                    .collect()
            };
            let unmatched_writer = unmatched(&writer.compared_parts, &matching.writer_partners)[0];
            let unmatched_reader = unmatched(&reader.compared_parts, &matching.reader_partners);
            let candidates: Vec<_> = unmatched_reader
                .into_iter()
                .map(|unmatched_reader| (unmatched_writer, unmatched_reader))
                .collect();
            if !self.report_similar_pair(&candidates, CODE) {
                self.reject(PathStep::SameValue, CODE, BreakingChange::UnmatchedSubschema);
            }
        }
        Ok(())
    }

    /// Pairs the subschemas of the writer's `allOf`, `anyOf` or `oneOf` one-to-one with compatible subschemas
    /// of the reader's. Returns a matching with as many pairs as possible, which leaves the other subschemas
    /// without a partner.
    fn match_subschemas(
        &mut self,
        writer: &[NodeId],
        reader: &[NodeId],
    ) -> Result<BipartiteMatching, BudgetExhausted> {
        self.comparison.budget.spend(writer.len() + reader.len())?;
        let mut matching = BipartiteMatching::new(writer.len(), reader.len());
        // Most subschemas are unchanged. Matching those first, by fingerprint, avoids comparing all pairs of a
        // long list.
        let mut by_fingerprint = BTreeMap::new();
        for (index, &part) in reader.iter().enumerate() {
            by_fingerprint.insert(self.reader.nodes[part].fingerprint, index);
        }
        for (index, &part) in writer.iter().enumerate() {
            if let Some(identical_index) = by_fingerprint.remove(&self.writer.nodes[part].fingerprint)
                && self.is_compatible(part, reader[identical_index])?
            {
                matching.pair(index, identical_index);
            }
        }
        // For the same reason, try each changed subschema against the one at the same index.
        for index in 0..writer.len().min(reader.len()) {
            let are_unmatched =
                matching.writer_partners[index].is_none() && matching.reader_partners[index].is_none();
            if are_unmatched && self.is_compatible(writer[index], reader[index])? {
                matching.pair(index, index);
            }
        }

        let mut partners = |index: usize| {
            let mut partners = Vec::new();
            for (partner, &reader_node) in reader.iter().enumerate() {
                if self.is_compatible(writer[index], reader_node)? {
                    partners.push(partner);
                }
            }
            Ok(partners)
        };
        for index in 0..writer.len() {
            if matching.writer_partners[index].is_none() && !matching.is_complete() {
                matching.augment(index, &mut partners)?;
            }
        }
        Ok(matching)
    }

    /// Searches `candidates`, which are incompatible (writer, reader) pairs of subschemas, for a pair of the
    /// same kind, such as two objects. Records the first such pair as the cause of an incompatibility with
    /// `code`. Returns whether such a pair exists.
    ///
    /// The two are probably one subschema that was edited, and their incompatibilities help the user more than
    /// "the combination changed".
    fn report_similar_pair(&mut self, candidates: &[(NodeId, NodeId)], code: &'static str) -> bool {
        let is_similar = |&&(writer, reader): &&(NodeId, NodeId)| {
            let writer = self.writer.shape(self.writer.follow(writer));
            writer.is_same_kind(self.reader.shape(self.reader.follow(reader)))
        };
        let Some(&(writer, reader)) = candidates.iter().find(is_similar) else { return false };
        let cause = IncompatibilityCause::NestedPair(self.nested_pair(writer, reader));
        self.incompatibilities.push(Incompatibility { step: PathStep::SameValue, code: Some(code), cause });
        true
    }
}
