//! The compatibility rules for the combination keywords `allOf`, `anyOf` and `oneOf`.

use std::collections::BTreeMap;

use super::{Cause, Change, Fault, Judge};
use crate::json_schema::matching::Matching;
use crate::json_schema::model::{Combined, NodeId, Rule, Shape};
use crate::json_schema::place::Step;
use crate::limits::Exhausted;

impl<'a> Judge<'_, 'a> {
    /// Checks two nodes of different shapes. They are compatible if one is a combination, one of its subschemas
    /// is compatible with the other node, and that subschema alone is sufficient (as in a writer's `allOf` or a
    /// reader's `anyOf`). Two nodes that both represent Kafka Connect bytes are compatible too.
    pub(super) fn different_shapes(&mut self, writer: &'a Shape, reader: &'a Shape) -> Result<(), Exhausted> {
        let candidates: Vec<(NodeId, NodeId)> = match (writer, reader) {
            (Shape::Combined(all), _) if all.is_single || all.rule == Rule::All => {
                all.compared.iter().map(|&part| (part, self.pair.reader)).collect()
            }
            (_, Shape::Combined(any)) if any.is_single || any.rule != Rule::All => {
                any.compared.iter().map(|&part| (self.pair.writer, part)).collect()
            }
            _ => Vec::new(),
        };
        let mut is_any_fitting = false;
        // Query all candidates without short-circuiting: the results are provisional, and each candidate
        // queried later would cost another round of checking.
        for &(promised, demanded) in &candidates {
            is_any_fitting |= self.fits(promised, demanded)?;
        }
        let are_bytes = self.writer.nodes[self.pair.writer].is_connect_bytes
            && self.reader.nodes[self.pair.reader].is_connect_bytes;
        if !is_any_fitting && !are_bytes && !self.blame_similar(&candidates, "TYPE_CHANGED") {
            self.refuse_type("TYPE_CHANGED");
        }
        Ok(())
    }

    pub(super) fn combinations(
        &mut self,
        writer: &'a Combined,
        reader: &'a Combined,
    ) -> Result<(), Exhausted> {
        let is_rule_kept_or_widened = writer.rule == reader.rule
            || reader.rule == Rule::Any
            || (writer.is_single && (reader.is_single || reader.rule == Rule::One))
            || (reader.is_single && writer.rule == Rule::All);
        if !is_rule_kept_or_widened {
            self.refuse_type("COMBINED_TYPE_CHANGED");
            return Ok(());
        }
        if reader.compared.len() > writer.compared.len() && reader.rule == Rule::All {
            self.refuse(Step::Stay, "PRODUCT_TYPE_EXTENDED", Change::MoreConditions);
        } else if reader.compared.len() < writer.compared.len() && writer.rule != Rule::All {
            self.refuse(Step::Stay, "SUM_TYPE_NARROWED", Change::FewerAlternatives);
        }

        let matching = self.match_parts(&writer.compared, &reader.compared)?;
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
            let promised = unmatched(&writer.compared, &matching.of_writer)[0];
            let demanded = unmatched(&reader.compared, &matching.of_reader);
            let candidates: Vec<_> = demanded.into_iter().map(|demanded| (promised, demanded)).collect();
            if !self.blame_similar(&candidates, CODE) {
                self.refuse(Step::Stay, CODE, Change::Unmatched);
            }
        }
        Ok(())
    }

    /// Computes a matching between the subschemas of two combinations. The matching is complete if each
    /// subschema of the smaller combination has its own compatible partner in the other.
    fn match_parts(&mut self, writer: &[NodeId], reader: &[NodeId]) -> Result<Matching, Exhausted> {
        self.comparison.budget.spend(writer.len() + reader.len())?;
        let mut matching = Matching::new(writer.len(), reader.len());
        // Most subschemas are unchanged. Matching those first, by fingerprint, avoids comparing all pairs of a
        // long list.
        let mut by_fingerprint = BTreeMap::new();
        for (index, &part) in reader.iter().enumerate() {
            by_fingerprint.insert(self.reader.nodes[part].fingerprint, index);
        }
        for (index, &part) in writer.iter().enumerate() {
            if let Some(twin) = by_fingerprint.remove(&self.writer.nodes[part].fingerprint)
                && self.fits(part, reader[twin])?
            {
                matching.pair(index, twin);
            }
        }
        // For the same reason, try each changed subschema against the one at the same index.
        for index in 0..writer.len().min(reader.len()) {
            let are_free = matching.of_writer[index].is_none() && matching.of_reader[index].is_none();
            if are_free && self.fits(writer[index], reader[index])? {
                matching.pair(index, index);
            }
        }

        let mut partners = |index: usize| {
            let mut partners = Vec::new();
            for (partner, &demanded) in reader.iter().enumerate() {
                if self.fits(writer[index], demanded)? {
                    partners.push(partner);
                }
            }
            Ok(partners)
        };
        for index in 0..writer.len() {
            if matching.of_writer[index].is_none() && !matching.is_complete() {
                matching.extend(index, &mut partners)?;
            }
        }
        Ok(matching)
    }

    /// Looks among `candidates`, which are all incompatible, for two subschemas of the same kind, and records
    /// that pair as the cause. Returns whether such a pair exists.
    ///
    /// The two are probably one subschema that was edited, and their incompatibilities help the user more than
    /// "the combination changed".
    fn blame_similar(&mut self, candidates: &[(NodeId, NodeId)], code: &'static str) -> bool {
        let is_similar = |&&(writer, reader): &&(NodeId, NodeId)| {
            let writer = self.writer.shape(self.writer.follow(writer));
            writer.is_same_kind(self.reader.shape(self.reader.follow(reader)))
        };
        let Some(&(writer, reader)) = candidates.iter().find(is_similar) else { return false };
        let cause = Cause::Below(self.parts(writer, reader));
        self.faults.push(Fault { step: Step::Stay, code: Some(code), cause });
        true
    }
}
