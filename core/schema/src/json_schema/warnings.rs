//! Finds the JSON Schema changes that Confluent's compatibility rules allow but that can still corrupt data.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::compare::{RefChainMode, SchemaComparison};
use super::explain;
use super::model::{
    NodeId, NodeShape, ObjectRules, SchemaGraph, SchemaNode, SubschemaCombination, UncheckedKeyword,
};
use super::path::{self, PathArena, PathId, PathStep};
use crate::json::shortened;
use crate::limits::{BudgetExhausted, FINDINGS_MAX, WorkBudget};
use crate::{CompatibilityDirection, CompatibilityFinding};

/// The role of a keyword that the compatibility rules ignore. Determines which warning a change of the keyword
/// produces.
#[derive(Debug, Clone, Copy)]
pub(super) enum KeywordRole {
    /// The schema keyword determines how to interpret a value, as `format` does.
    Meaning,
    /// The schema keyword (`default`) supplies a substitute for a missing value.
    Default,
    /// The schema keyword is a constraint that rejects some values, as `propertyNames` does.
    Condition,
}

pub(super) const UNCHECKED_KEYWORDS: &[(&str, KeywordRole)] = &[
    ("format", KeywordRole::Meaning),
    ("contentEncoding", KeywordRole::Meaning),
    ("contentMediaType", KeywordRole::Meaning),
    ("connect.type", KeywordRole::Meaning),
    ("connect.parameters", KeywordRole::Meaning),
    ("default", KeywordRole::Default),
    ("patternProperties", KeywordRole::Condition),
    ("propertyNames", KeywordRole::Condition),
    ("unevaluatedProperties", KeywordRole::Condition),
    ("unevaluatedItems", KeywordRole::Condition),
    ("contains", KeywordRole::Condition),
    ("minContains", KeywordRole::Condition),
    ("maxContains", KeywordRole::Condition),
    ("if", KeywordRole::Condition),
    ("then", KeywordRole::Condition),
    ("else", KeywordRole::Condition),
    ("prefixItems", KeywordRole::Condition),
    ("dependentRequired", KeywordRole::Condition),
    ("dependentSchemas", KeywordRole::Condition),
    ("exclusiveMinimum", KeywordRole::Condition),
    ("exclusiveMaximum", KeywordRole::Condition),
];

pub(super) fn warnings(earlier: &SchemaGraph, new: &SchemaGraph) -> Vec<CompatibilityFinding> {
    let mut collector = WarningCollector {
        earlier,
        new,
        paths: PathArena::default(),
        seen: BTreeSet::new(),
        pending: VecDeque::from([(earlier.root, new.root, PathId::ROOT)]),
        budget: WorkBudget::default(),
        findings: Vec::new(),
    };
    if let Err(exhausted) = collector.run() {
        collector.findings.push(exhausted.into());
    }
    let mut findings = collector.findings;
    findings.extend(findings_beyond_ref_chains(earlier, new));
    findings.truncate(FINDINGS_MAX);
    findings
}

/// Returns the backward-incompatible changes that Confluent's rules miss because they stop at the second `$ref`
/// of a chain. Returns an empty list if `new` has no such chain, or if those rules already reject the change.
fn findings_beyond_ref_chains(earlier: &SchemaGraph, new: &SchemaGraph) -> Vec<CompatibilityFinding> {
    let is_reference = |id| matches!(new.shape(id), NodeShape::Reference(_));
    let has_chain = (0..new.nodes.len()).any(|id| is_reference(id) && is_reference(new.follow_once(id)));
    if !has_chain
        || !explain::findings(
            SchemaComparison::new(earlier, new, RefChainMode::FirstLink),
            CompatibilityDirection::Backward,
        )
        .is_empty()
    {
        return Vec::new();
    }
    explain::findings(
        SchemaComparison::new(earlier, new, RefChainMode::WholeChain),
        CompatibilityDirection::Backward,
    )
}

/// Visits the pairs of nodes that describe the same document path in the earlier and the new schema, and
/// collects the warnings.
struct WarningCollector<'a> {
    earlier: &'a SchemaGraph,
    new: &'a SchemaGraph,
    paths: PathArena<'a>,
    seen: BTreeSet<(NodeId, NodeId)>,
    pending: VecDeque<(NodeId, NodeId, PathId)>,
    budget: WorkBudget,
    findings: Vec<CompatibilityFinding>,
}

impl<'a> WarningCollector<'a> {
    fn run(&mut self) -> Result<(), BudgetExhausted> {
        while let Some((earlier, new, path_id)) = self.pending.pop_front() {
            if self.findings.len() < FINDINGS_MAX && self.seen.insert((earlier, new)) {
                self.visit(earlier, new, path_id)?;
            }
        }
        Ok(())
    }

    fn enqueue(
        &mut self,
        earlier: NodeId,
        new: NodeId,
        parent: PathId,
        step: PathStep<'a>,
    ) -> Result<(), BudgetExhausted> {
        self.budget.spend(16)?;
        let path_id = self.paths.push(parent, step);
        self.pending.push_back((earlier, new, path_id));
        Ok(())
    }

    fn warn(&mut self, code: &'static str, path_id: PathId, problem: &str, remedy: &str) {
        if self.findings.len() < FINDINGS_MAX {
            let path = self.paths.format(path_id);
            let problem = format!("{} {problem}", path::describe_path(&path));
            self.findings.push(CompatibilityFinding::new(code, path, problem).with_remedy(remedy));
        }
    }

    fn visit(&mut self, earlier_id: NodeId, new_id: NodeId, path_id: PathId) -> Result<(), BudgetExhausted> {
        let (earlier, new) = (&self.earlier.nodes[earlier_id], &self.new.nodes[new_id]);
        self.compare_unchecked_keywords(earlier, new, path_id);
        match (&earlier.shape, &new.shape) {
            (NodeShape::Reference(_), _) | (_, NodeShape::Reference(_)) => {
                self.enqueue(
                    self.earlier.follow_once(earlier_id),
                    self.new.follow_once(new_id),
                    path_id,
                    PathStep::SameValue,
                )?;
            }
            (NodeShape::Combined(_), _) | (_, NodeShape::Combined(_)) => {
                let parts = |node: &'a SchemaNode, id| match &node.shape {
                    NodeShape::Combined(SubschemaCombination { parts, .. }) => parts.clone(),
                    _ => vec![id],
                };
                self.compare_parts(&parts(earlier, earlier_id), &parts(new, new_id), path_id)?;
            }
            (NodeShape::Object(earlier), NodeShape::Object(new)) => {
                self.compare_objects(earlier, new, path_id)?;
            }
            (NodeShape::Array(earlier), NodeShape::Array(new)) => {
                if let (Some(earlier), Some(new)) = (earlier.every_item, new.every_item) {
                    self.enqueue(earlier, new, path_id, PathStep::EveryItem)?;
                }
                for (index, (&earlier, &new)) in earlier.tuple.iter().zip(&new.tuple).enumerate() {
                    self.enqueue(earlier, new, path_id, PathStep::Item(index))?;
                }
            }
            _ => {}
        }
        if earlier.shape.is_same_kind(&new.shape)
            && new.shape.is_type_required()
            && !earlier.shape.is_type_required()
        {
            let problem =
                format!("had no `type` and must now be {}, which old records need not be", new.shape.noun());
            self.warn("TYPE_ADDED", path_id, &problem, "make sure that no record holds another type there");
        }
        Ok(())
    }

    fn compare_unchecked_keywords(&mut self, earlier: &SchemaNode, new: &SchemaNode, path_id: PathId) {
        let find = |node: &'_ SchemaNode, keyword| {
            node.unchecked_keywords.iter().position(|unchecked| unchecked.keyword == keyword)
        };
        for &(keyword, role) in UNCHECKED_KEYWORDS {
            let Some(current) = find(new, keyword).map(|index| &new.unchecked_keywords[index]) else {
                continue;
            };
            let previous = find(earlier, keyword).map(|index| &earlier.unchecked_keywords[index]);
            // If the earlier node is a `$ref` or a combination, it may have the keyword one level down, so the
            // keyword does not count as new.
            let has_moved = matches!(earlier.shape, NodeShape::Reference(_) | NodeShape::Combined(_))
                && !earlier.shape.is_same_kind(&new.shape);
            let change = match previous {
                Some(previous) if previous.fingerprint == current.fingerprint => continue,
                Some(UncheckedKeyword { display_value: Some(previous), .. })
                    if current.display_value.is_some() =>
                {
                    format!(
                        "has changed its `{keyword}` from {previous} to {}",
                        current.display_value.as_deref().unwrap_or_default()
                    )
                }
                Some(_) => format!("has changed its `{keyword}`"),
                None if has_moved || !matches!(role, KeywordRole::Condition) => continue,
                None => format!("now has `{keyword}`"),
            };
            let (code, consequence, remedy) = match role {
                KeywordRole::Meaning => (
                    "FORMAT_CHANGED",
                    "so readers will misread or refuse old values",
                    "put the new form into a new property",
                ),
                KeywordRole::Default => (
                    "DEFAULT_CHANGED",
                    "so old records that lack it change their meaning",
                    "keep the default, and let writers state the new value",
                ),
                KeywordRole::Condition => (
                    "UNCHECKED_KEYWORD_CHANGED",
                    "which the rules of compatibility do not compare",
                    "make sure that old records still fit",
                ),
            };
            self.warn(code, path_id, &format!("{change}, {consequence}"), remedy);
        }
    }

    /// Pairs the `earlier` and `new` subschemas of an `allOf`, `anyOf` or `oneOf`, and queues each pair to be
    /// checked for warnings. Identical subschemas are paired first. The rest are paired by kind, such as string
    /// or object, where each side has exactly one of that kind.
    fn compare_parts(
        &mut self,
        earlier: &[NodeId],
        new: &[NodeId],
        path_id: PathId,
    ) -> Result<(), BudgetExhausted> {
        self.budget.spend(4 * (earlier.len() + new.len()))?;
        let mut unmatched_new: BTreeMap<u64, NodeId> =
            new.iter().map(|&id| (self.new.nodes[id].fingerprint, id)).collect();
        let mut by_kind: BTreeMap<&str, (Vec<NodeId>, Vec<NodeId>)> = BTreeMap::new();
        for &id in earlier {
            match unmatched_new.remove(&self.earlier.nodes[id].fingerprint) {
                Some(identical) => self.enqueue(id, identical, path_id, PathStep::SameValue)?,
                None => by_kind.entry(node_kind(self.earlier, id)).or_default().0.push(id),
            }
        }
        for id in unmatched_new.into_values() {
            by_kind.entry(node_kind(self.new, id)).or_default().1.push(id);
        }
        for (earlier, new) in by_kind.into_values() {
            if let (&[earlier], &[new]) = (earlier.as_slice(), new.as_slice()) {
                self.enqueue(earlier, new, path_id, PathStep::SameValue)?;
            }
        }
        Ok(())
    }

    fn compare_objects(
        &mut self,
        earlier: &'a ObjectRules,
        new: &'a ObjectRules,
        path_id: PathId,
    ) -> Result<(), BudgetExhausted> {
        for name in earlier.properties.keys().chain(new.properties.keys()).chain(&new.required) {
            self.budget.spend(2 + name.len() / 32)?;
        }
        let mut removed = Vec::new();
        for (name, &previous) in &earlier.properties {
            match new.properties.get(name) {
                Some(&current) => self.enqueue(previous, current, path_id, PathStep::Property(name))?,
                None => removed.push((name, previous)),
            }
        }
        if let (Some(previous), Some(current)) = (earlier.additional.schema(), new.additional.schema()) {
            self.enqueue(previous, current, path_id, PathStep::OtherProperties)?;
        }

        let added: Vec<_> =
            new.properties.iter().filter(|(name, _)| !earlier.properties.contains_key(*name)).collect();
        if let (&[(old_name, previous)], &[(name, &current)]) = (removed.as_slice(), added.as_slice())
            && node_kind(self.earlier, previous) == node_kind(self.new, current)
        {
            let problem =
                format!("looks like a new name for `{}`, and old records lack it", shortened(old_name));
            let path_id = self.paths.push(path_id, PathStep::Property(name));
            self.warn("PROPERTY_RENAMED", path_id, &problem, "keep the old name, or write both for a while");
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
            let path_id = self.paths.push(path_id, PathStep::Property(name));
            self.warn("REQUIRED_ADDED", path_id, problem, "leave it optional");
        }
        Ok(())
    }
}

fn node_kind(model: &SchemaGraph, id: NodeId) -> &'static str {
    model.shape(model.follow(id)).noun()
}
