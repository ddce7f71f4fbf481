//! Finds the JSON Schema changes that Confluent's compatibility rules allow but that can still corrupt data.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::compare::{Chains, Comparison};
use super::explain;
use super::model::{Combined, Model, Node, NodeId, Note, ObjectRules, Shape};
use super::place::{self, Place, Places, Step};
use crate::json::shortened;
use crate::limits::{Budget, Exhausted, FINDINGS_MAX};
use crate::{Direction, Finding};

/// The role of a keyword that the compatibility rules ignore. Determines which warning a change of the keyword
/// produces.
#[derive(Debug, Clone, Copy)]
pub(super) enum Effect {
    /// The keyword determines how to interpret the value, as `format` does.
    Meaning,
    /// The keyword supplies a substitute for a missing value.
    Default,
    /// The keyword is a constraint that rejects some values.
    Condition,
}

pub(super) const NOTED_KEYWORDS: &[(&str, Effect)] = &[
    ("format", Effect::Meaning),
    ("contentEncoding", Effect::Meaning),
    ("contentMediaType", Effect::Meaning),
    ("connect.type", Effect::Meaning),
    ("connect.parameters", Effect::Meaning),
    ("default", Effect::Default),
    ("patternProperties", Effect::Condition),
    ("propertyNames", Effect::Condition),
    ("unevaluatedProperties", Effect::Condition),
    ("unevaluatedItems", Effect::Condition),
    ("contains", Effect::Condition),
    ("minContains", Effect::Condition),
    ("maxContains", Effect::Condition),
    ("if", Effect::Condition),
    ("then", Effect::Condition),
    ("else", Effect::Condition),
    ("prefixItems", Effect::Condition),
    ("dependentRequired", Effect::Condition),
    ("dependentSchemas", Effect::Condition),
    ("exclusiveMinimum", Effect::Condition),
    ("exclusiveMaximum", Effect::Condition),
];

pub(super) fn warnings(earlier: &Model, new: &Model) -> Vec<Finding> {
    let mut walk = Walk {
        earlier,
        new,
        places: Places::default(),
        seen: BTreeSet::new(),
        waiting: VecDeque::from([(earlier.root, new.root, Place::ROOT)]),
        budget: Budget::default(),
        findings: Vec::new(),
    };
    if let Err(exhausted) = walk.run() {
        walk.findings.push(exhausted.into());
    }
    let mut findings = walk.findings;
    findings.extend(behind_chains(earlier, new));
    findings.truncate(FINDINGS_MAX);
    findings
}

/// Returns the breaking changes that Confluent's rules miss because they stop at the second `$ref` of a chain.
fn behind_chains(earlier: &Model, new: &Model) -> Vec<Finding> {
    let is_reference = |id| matches!(new.shape(id), Shape::Reference(_));
    let has_chain = (0..new.nodes.len()).any(|id| is_reference(id) && is_reference(new.follow_once(id)));
    if !has_chain
        || !explain::findings(Comparison::new(earlier, new, Chains::FirstLink), Direction::Backward)
            .is_empty()
    {
        return Vec::new();
    }
    explain::findings(Comparison::new(earlier, new, Chains::ToTheEnd), Direction::Backward)
}

/// Visits the pairs of nodes that describe the same document path in the earlier and the new schema, and
/// collects the warnings.
struct Walk<'a> {
    earlier: &'a Model,
    new: &'a Model,
    places: Places<'a>,
    seen: BTreeSet<(NodeId, NodeId)>,
    waiting: VecDeque<(NodeId, NodeId, Place)>,
    budget: Budget,
    findings: Vec<Finding>,
}

impl<'a> Walk<'a> {
    fn run(&mut self) -> Result<(), Exhausted> {
        while let Some((earlier, new, place)) = self.waiting.pop_front() {
            if self.findings.len() < FINDINGS_MAX && self.seen.insert((earlier, new)) {
                self.visit(earlier, new, place)?;
            }
        }
        Ok(())
    }

    fn queue(&mut self, earlier: NodeId, new: NodeId, from: Place, step: Step<'a>) -> Result<(), Exhausted> {
        self.budget.spend(16)?;
        let place = self.places.step(from, step);
        self.waiting.push_back((earlier, new, place));
        Ok(())
    }

    fn warn(&mut self, code: &'static str, place: Place, problem: &str, cure: &str) {
        if self.findings.len() < FINDINGS_MAX {
            let path = self.places.path(place);
            let problem = format!("{} {problem}", place::name(&path));
            self.findings.push(Finding::new(code, path, problem).with_cure(cure));
        }
    }

    fn visit(&mut self, earlier_id: NodeId, new_id: NodeId, place: Place) -> Result<(), Exhausted> {
        let (earlier, new) = (&self.earlier.nodes[earlier_id], &self.new.nodes[new_id]);
        self.notes(earlier, new, place);
        match (&earlier.shape, &new.shape) {
            (Shape::Reference(_), _) | (_, Shape::Reference(_)) => {
                self.queue(
                    self.earlier.follow_once(earlier_id),
                    self.new.follow_once(new_id),
                    place,
                    Step::Stay,
                )?;
            }
            (Shape::Combined(_), _) | (_, Shape::Combined(_)) => {
                let parts = |node: &'a Node, id| match &node.shape {
                    Shape::Combined(Combined { parts, .. }) => parts.clone(),
                    _ => vec![id],
                };
                self.parts(&parts(earlier, earlier_id), &parts(new, new_id), place)?;
            }
            (Shape::Object(earlier), Shape::Object(new)) => self.objects(earlier, new, place)?,
            (Shape::Array(earlier), Shape::Array(new)) => {
                if let (Some(earlier), Some(new)) = (earlier.every_item, new.every_item) {
                    self.queue(earlier, new, place, Step::EveryItem)?;
                }
                for (index, (&earlier, &new)) in earlier.tuple.iter().zip(&new.tuple).enumerate() {
                    self.queue(earlier, new, place, Step::Item(index))?;
                }
            }
            _ => {}
        }
        if earlier.shape.is_same_kind(&new.shape) && new.shape.demands_type() && !earlier.shape.demands_type()
        {
            let problem =
                format!("had no `type` and must now be {}, which old records need not be", new.shape.noun());
            self.warn("TYPE_ADDED", place, &problem, "make sure that no record holds another type there");
        }
        Ok(())
    }

    fn notes(&mut self, earlier: &Node, new: &Node, place: Place) {
        let find = |node: &'_ Node, keyword| node.notes.iter().position(|note| note.keyword == keyword);
        for &(keyword, effect) in NOTED_KEYWORDS {
            let Some(now) = find(new, keyword).map(|at| &new.notes[at]) else { continue };
            let before = find(earlier, keyword).map(|at| &earlier.notes[at]);
            // If the earlier node is a `$ref` or a combination, it may have the keyword one level down, so the
            // keyword does not count as new.
            let has_moved = matches!(earlier.shape, Shape::Reference(_) | Shape::Combined(_))
                && !earlier.shape.is_same_kind(&new.shape);
            let change = match before {
                Some(before) if before.fingerprint == now.fingerprint => continue,
                Some(Note { shown: Some(before), .. }) if now.shown.is_some() => {
                    format!(
                        "has changed its `{keyword}` from {before} to {}",
                        now.shown.as_deref().unwrap_or_default()
                    )
                }
                Some(_) => format!("has changed its `{keyword}`"),
                None if has_moved || !matches!(effect, Effect::Condition) => continue,
                None => format!("now has `{keyword}`"),
            };
            let (code, effect, cure) = match effect {
                Effect::Meaning => (
                    "FORMAT_CHANGED",
                    "so readers will misread or refuse old values",
                    "put the new form into a new property",
                ),
                Effect::Default => (
                    "DEFAULT_CHANGED",
                    "so old records that lack it change their meaning",
                    "keep the default, and let writers state the new value",
                ),
                Effect::Condition => (
                    "UNCHECKED_KEYWORD_CHANGED",
                    "which the rules of compatibility do not compare",
                    "make sure that old records still fit",
                ),
            };
            self.warn(code, place, &format!("{change}, {effect}"), cure);
        }
    }

    /// Pairs the subschemas of two combinations and queues the pairs: first those with equal fingerprints, then
    /// the rest by kind where the match is unambiguous.
    fn parts(&mut self, earlier: &[NodeId], new: &[NodeId], place: Place) -> Result<(), Exhausted> {
        self.budget.spend(4 * (earlier.len() + new.len()))?;
        let mut twins: BTreeMap<u64, NodeId> =
            new.iter().map(|&id| (self.new.nodes[id].fingerprint, id)).collect();
        let mut by_kind: BTreeMap<&str, (Vec<NodeId>, Vec<NodeId>)> = BTreeMap::new();
        for &id in earlier {
            match twins.remove(&self.earlier.nodes[id].fingerprint) {
                Some(twin) => self.queue(id, twin, place, Step::Stay)?,
                None => by_kind.entry(kind(self.earlier, id)).or_default().0.push(id),
            }
        }
        for id in twins.into_values() {
            by_kind.entry(kind(self.new, id)).or_default().1.push(id);
        }
        for (earlier, new) in by_kind.into_values() {
            if let (&[earlier], &[new]) = (earlier.as_slice(), new.as_slice()) {
                self.queue(earlier, new, place, Step::Stay)?;
            }
        }
        Ok(())
    }

    fn objects(
        &mut self,
        earlier: &'a ObjectRules,
        new: &'a ObjectRules,
        place: Place,
    ) -> Result<(), Exhausted> {
        for name in earlier.properties.keys().chain(new.properties.keys()).chain(&new.required) {
            self.budget.spend(2 + name.len() / 32)?;
        }
        let mut gone = Vec::new();
        for (name, &before) in &earlier.properties {
            match new.properties.get(name) {
                Some(&now) => self.queue(before, now, place, Step::Property(name))?,
                None => gone.push((name, before)),
            }
        }
        if let (Some(before), Some(now)) = (earlier.others.schema(), new.others.schema()) {
            self.queue(before, now, place, Step::OtherProperties)?;
        }

        let added: Vec<_> =
            new.properties.iter().filter(|(name, _)| !earlier.properties.contains_key(*name)).collect();
        if let (&[(old_name, before)], &[(name, &now)]) = (gone.as_slice(), added.as_slice())
            && kind(self.earlier, before) == kind(self.new, now)
        {
            let problem =
                format!("looks like a new name for `{}`, and old records lack it", shortened(old_name));
            let place = self.places.step(place, Step::Property(name));
            self.warn("PROPERTY_RENAMED", place, &problem, "keep the old name, or write both for a while");
        }

        for name in new.required.difference(&earlier.required) {
            let has_default = new.properties.get(name).map(|&id| self.new.nodes[id].has_default);
            let problem = match has_default {
                Some(true) => {
                    "is now required, and most validators refuse old records without it in spite of its default"
                }
                Some(false) => continue,
                None => "is now required, which the rules miss because `properties` does not list it",
            };
            let place = self.places.step(place, Step::Property(name));
            self.warn("REQUIRED_ADDED", place, problem, "leave it optional");
        }
        Ok(())
    }
}

fn kind(model: &Model, id: NodeId) -> &'static str {
    model.shape(model.follow(id)).noun()
}
