//! Decides which pairs of JSON Schema nodes are compatible, meaning that the reader's node accepts every value
//! that the writer's node allows.
//!
//! Schemas can be recursive, so a pair may depend on itself. Each pair is assumed compatible until the `rules`
//! module finds an incompatibility; the pairs that depended on it are then re-evaluated. The fixed point is the
//! largest set of compatible pairs, regardless of evaluation order. The algorithm is iterative, so a chain of
//! ten thousand definitions cannot overflow the stack.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Model, NodeId};
use super::pattern::{Matcher, Pattern};
use super::rules::{Fault, Judge};
use crate::Policy;
use crate::limits::{Budget, Exhausted};

/// The work steps charged when a comparison first encounters a pair of nodes. Also bounds the comparison's
/// memory.
const STEPS_PER_PAIR: usize = 16;

/// A writer's node and a reader's node to compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair {
    pub(super) writer: NodeId,
    pub(super) reader: NodeId,
    /// Whether the two schemas have swapped the roles of reader and writer, as they do inside a `not`.
    pub(super) is_swapped: bool,
}

/// How far a comparison follows a `$ref` that points to another `$ref`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Chains {
    /// Follows only the first `$ref`, like Confluent, which misses any change beyond the second `$ref`.
    FirstLink,
    ToTheEnd,
}

#[derive(Debug)]
struct Verdict {
    pair: Pair,
    fits: bool,
    /// The indexes of the verdicts that assumed this pair is compatible. They are re-evaluated if the pair
    /// turns out to be incompatible.
    relied_on_by: Vec<usize>,
}

/// The state of one compatibility check between a writer's and a reader's JSON schema.
#[derive(Debug)]
pub(super) struct Comparison<'a> {
    writer: &'a Model,
    reader: &'a Model,
    chains: Chains,
    pub(super) policy: Policy,
    pub(super) budget: Budget,
    index: BTreeMap<Pair, usize>,
    verdicts: Vec<Verdict>,
    /// The indexes of the verdicts that await evaluation or re-evaluation.
    pending: BTreeSet<usize>,
    /// The index of the verdict being evaluated.
    current: Option<usize>,
    /// The compiled patterns by source text, with `None` for an unsupported pattern. Cached per comparison
    /// instead of per schema, because a registry retains schemas for a long time.
    matchers: BTreeMap<&'a str, Option<Matcher>>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(writer: &'a Model, reader: &'a Model, chains: Chains) -> Comparison<'a> {
        Comparison {
            writer,
            reader,
            chains,
            policy: Policy::Strict,
            budget: Budget::default(),
            index: BTreeMap::new(),
            verdicts: Vec::new(),
            pending: BTreeSet::new(),
            current: None,
            matchers: BTreeMap::new(),
        }
    }

    pub(super) fn with_policy(self, policy: Policy) -> Comparison<'a> {
        Comparison { policy, ..self }
    }

    pub(super) fn root(&self) -> Pair {
        Pair { writer: self.writer.root, reader: self.reader.root, is_swapped: false }
    }

    /// Returns the models that contain the pair's writer node and reader node, in that order.
    pub(super) fn models(&self, pair: Pair) -> (&'a Model, &'a Model) {
        if pair.is_swapped { (self.reader, self.writer) } else { (self.writer, self.reader) }
    }

    /// Returns the pair with each `$ref` node replaced by its target.
    pub(super) fn follow(&self, pair: Pair) -> Pair {
        let (writer, reader) = self.models(pair);
        let follow = if self.chains == Chains::FirstLink { Model::follow_once } else { Model::follow };
        Pair { writer: follow(writer, pair.writer), reader: follow(reader, pair.reader), ..pair }
    }

    /// Returns the incompatibilities of a pair whose `$ref`s were already followed, after evaluating all pairs
    /// that it depends on. An empty list means that the pair is compatible.
    pub(super) fn faults(&mut self, pair: Pair) -> Result<Vec<Fault<'a>>, Exhausted> {
        loop {
            let faults = Judge::run(self, pair)?;
            if self.pending.is_empty() {
                return Ok(faults);
            }
            self.settle()?;
        }
    }

    fn settle(&mut self) -> Result<(), Exhausted> {
        // Evaluate the newest pairs first. They are the deepest, so a pair is rarely re-evaluated before all
        // its parts are decided.
        while let Some(next) = self.pending.pop_last() {
            if !self.verdicts[next].fits {
                continue;
            }
            self.current = Some(next);
            if !Judge::run(self, self.verdicts[next].pair)?.is_empty() {
                self.verdicts[next].fits = false;
                self.pending.extend(std::mem::take(&mut self.verdicts[next].relied_on_by));
            }
        }
        self.current = None;
        Ok(())
    }

    /// Returns the provisional verdict for a pair, and queues the pair for evaluation if it is new. `false` is
    /// final, but `true` may be revised.
    pub(super) fn fits(&mut self, pair: Pair) -> Result<bool, Exhausted> {
        self.budget.spend(1)?;
        let pair = self.follow(pair);
        let index = *self.index.entry(pair).or_insert(self.verdicts.len());
        if index == self.verdicts.len() {
            self.budget.spend(STEPS_PER_PAIR)?;
            self.verdicts.push(Verdict { pair, fits: true, relied_on_by: Vec::new() });
            self.pending.insert(index);
        }
        let verdict = &mut self.verdicts[index];
        if verdict.fits {
            verdict.relied_on_by.extend(self.current);
        }
        Ok(verdict.fits)
    }

    /// Whether `pattern` matches anywhere in `text`. Returns `None` if the regex engine does not support the
    /// pattern.
    pub(super) fn is_found(&mut self, pattern: &'a Pattern, text: &str) -> Result<Option<bool>, Exhausted> {
        self.budget.spend(1 + pattern.written.len() / 64)?;
        if !self.matchers.contains_key(pattern.written.as_str()) {
            let matcher = pattern.compile();
            self.budget.spend(pattern.steps_to_compile(matcher.as_ref()))?;
            self.matchers.insert(&pattern.written, matcher);
        }
        let Some(matcher) = &self.matchers[pattern.written.as_str()] else { return Ok(None) };
        self.budget.spend(matcher.steps(text))?;
        Ok(Some(matcher.is_found_in(text)))
    }
}
