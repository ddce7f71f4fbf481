//! Decides which pairs of JSON Schema nodes are compatible, meaning that the reader's node accepts every value
//! that the writer's node allows.
//!
//! Schemas can be recursive, so a pair may depend on itself. Each pair is assumed compatible until the `rules`
//! module finds an incompatibility; the pairs that depended on it are then re-evaluated. The fixed point is the
//! largest set of compatible pairs, regardless of evaluation order. The algorithm is iterative, so a chain of
//! ten thousand definitions cannot overflow the stack.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{NodeId, SchemaGraph};
use super::pattern::{PatternMatcher, RegexPattern};
use super::rules::{Incompatibility, PairChecker};
use crate::CompatibilityPolicy;
use crate::limits::{BudgetExhausted, WorkBudget};

/// The steps charged to the work budget, which bounds the time of a schema comparison, when the comparison
/// first encounters a pair of a writer's and a reader's node. The charge also bounds the comparison's memory.
const STEPS_PER_PAIR: usize = 16;

/// Two schema nodes to check for compatibility: the `reader` node must accept the values that the `writer` node
/// allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodePair {
    pub(super) writer: NodeId,
    pub(super) reader: NodeId,
    /// Whether the roles of the two schemas are reversed, as they are inside a `not`. If so, `writer` is a node
    /// of the reader's schema, and `reader` is a node of the writer's schema.
    pub(super) is_swapped: bool,
}

/// How far a comparison follows a `$ref` that points to another `$ref`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RefChainMode {
    /// Follows only the first `$ref` of a chain of `$ref`s, as Confluent does. The comparison therefore misses
    /// any change in the schema that the second `$ref` points to.
    FirstLink,
    WholeChain,
}

#[derive(Debug)]
struct PairVerdict {
    pair: NodePair,
    is_compatible: bool,
    /// The indexes in `SchemaComparison::verdicts` of the node pairs whose evaluation assumed that this pair is
    /// compatible. They are re-evaluated if this pair turns out to be incompatible.
    dependents: Vec<usize>,
}

/// The state of one compatibility check between a writer's and a reader's JSON schema.
#[derive(Debug)]
pub(super) struct SchemaComparison<'a> {
    writer: &'a SchemaGraph,
    reader: &'a SchemaGraph,
    ref_chain_mode: RefChainMode,
    pub(super) policy: CompatibilityPolicy,
    pub(super) budget: WorkBudget,
    verdict_indexes: BTreeMap<NodePair, usize>,
    verdicts: Vec<PairVerdict>,
    /// The indexes in `verdicts` of the node pairs whose compatibility must still be evaluated or re-evaluated.
    pending: BTreeSet<usize>,
    /// The index in `verdicts` of the node pair whose compatibility is being evaluated, if any. That pair is
    /// recorded as a dependent of each nested pair that it assumes to be compatible.
    current: Option<usize>,
    /// The compiled regular expressions by source text, with `None` for a pattern that cannot be compiled.
    /// Cached per comparison instead of per schema, because a registry retains schemas for a long time.
    matchers: BTreeMap<&'a str, Option<PatternMatcher>>,
}

impl<'a> SchemaComparison<'a> {
    pub(super) fn new(
        writer: &'a SchemaGraph,
        reader: &'a SchemaGraph,
        ref_chain_mode: RefChainMode,
    ) -> SchemaComparison<'a> {
        SchemaComparison {
            writer,
            reader,
            ref_chain_mode,
            policy: CompatibilityPolicy::Strict,
            budget: WorkBudget::default(),
            verdict_indexes: BTreeMap::new(),
            verdicts: Vec::new(),
            pending: BTreeSet::new(),
            current: None,
            matchers: BTreeMap::new(),
        }
    }

    pub(super) fn with_policy(self, policy: CompatibilityPolicy) -> SchemaComparison<'a> {
        SchemaComparison { policy, ..self }
    }

    pub(super) fn root(&self) -> NodePair {
        NodePair { writer: self.writer.root, reader: self.reader.root, is_swapped: false }
    }

    /// Returns the schema graphs that contain the pair's writer node and reader node, in that order.
    pub(super) fn graphs(&self, pair: NodePair) -> (&'a SchemaGraph, &'a SchemaGraph) {
        if pair.is_swapped { (self.reader, self.writer) } else { (self.writer, self.reader) }
    }

    /// Returns the pair with each `$ref` node replaced by its target. `ref_chain_mode` determines whether a
    /// target that is itself a `$ref` is followed too.
    pub(super) fn follow_refs(&self, pair: NodePair) -> NodePair {
        let (writer, reader) = self.graphs(pair);
        let follow = if self.ref_chain_mode == RefChainMode::FirstLink {
            SchemaGraph::follow_once
        } else {
            SchemaGraph::follow
        };
        NodePair { writer: follow(writer, pair.writer), reader: follow(reader, pair.reader), ..pair }
    }

    /// Returns the reasons why the reader's schema node in `pair` is incompatible with the writer's node, or an
    /// empty list if it is compatible. First evaluates all pairs of nested nodes that the result depends on.
    /// The caller must already have replaced the `$ref` nodes in `pair` with their targets, using
    /// `follow_refs`.
    pub(super) fn incompatibilities(
        &mut self,
        pair: NodePair,
    ) -> Result<Vec<Incompatibility<'a>>, BudgetExhausted> {
        loop {
            let incompatibilities = PairChecker::run(self, pair)?;
            if self.pending.is_empty() {
                return Ok(incompatibilities);
            }
            self.evaluate_pending()?;
        }
    }

    fn evaluate_pending(&mut self) -> Result<(), BudgetExhausted> {
        // Evaluate the newest pairs first. They are the deepest, so a pair is rarely re-evaluated before all
        // its parts are decided.
        while let Some(next) = self.pending.pop_last() {
            if !self.verdicts[next].is_compatible {
                continue;
            }
            self.current = Some(next);
            if !PairChecker::run(self, self.verdicts[next].pair)?.is_empty() {
                self.verdicts[next].is_compatible = false;
                self.pending.extend(std::mem::take(&mut self.verdicts[next].dependents));
            }
        }
        self.current = None;
        Ok(())
    }

    /// Whether the pair's reader node is compatible with its writer node, as far as is known. A new pair is
    /// assumed compatible and queued for evaluation, so `false` is final, but `true` is provisional. If `pair`
    /// later proves incompatible, the comparison re-evaluates the enclosing pair that made this call.
    pub(super) fn is_compatible(&mut self, pair: NodePair) -> Result<bool, BudgetExhausted> {
        self.budget.spend(1)?;
        let pair = self.follow_refs(pair);
        let index = *self.verdict_indexes.entry(pair).or_insert(self.verdicts.len());
        if index == self.verdicts.len() {
            self.budget.spend(STEPS_PER_PAIR)?;
            self.verdicts.push(PairVerdict { pair, is_compatible: true, dependents: Vec::new() });
            self.pending.insert(index);
        }
        let verdict = &mut self.verdicts[index];
        if verdict.is_compatible {
            verdict.dependents.extend(self.current);
        }
        Ok(verdict.is_compatible)
    }

    /// Whether `pattern` matches anywhere in `text`. Returns `None` if the pattern is too large or uses a
    /// feature that the regex engine lacks.
    pub(super) fn is_match(
        &mut self,
        pattern: &'a RegexPattern,
        text: &str,
    ) -> Result<Option<bool>, BudgetExhausted> {
        self.budget.spend(1 + pattern.source.len() / 64)?;
        if !self.matchers.contains_key(pattern.source.as_str()) {
            let matcher = pattern.compile();
            self.budget.spend(pattern.steps_to_compile(matcher.as_ref()))?;
            self.matchers.insert(&pattern.source, matcher);
        }
        let Some(matcher) = &self.matchers[pattern.source.as_str()] else { return Ok(None) };
        self.budget.spend(matcher.steps_to_match(text))?;
        Ok(Some(matcher.is_match(text)))
    }
}
