//! Decides which pairs of nodes fit: whether the reader's node takes all that the writer's node allows.
//!
//! Schemas can be recursive, so a pair may depend on itself. Every pair counts as fitting until `rules` finds a fault in it.
//! Then the pairs that relied on it are judged again. What is left at the end is the largest set of pairs that fit, whatever
//! the order was. Nothing here recurses, so a chain of ten thousand definitions needs no stack.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Model, NodeId};
use super::pattern::{Matcher, Pattern};
use super::rules::{Fault, Judge};
use crate::Policy;
use crate::limits::{Budget, Exhausted};

/// What the first look at a pair counts for. It bounds the memory of a comparison, too.
const STEPS_PER_PAIR: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair {
    pub(super) writer: NodeId,
    pub(super) reader: NodeId,
    /// Inside of a `not`, the two schemas have changed their roles.
    pub(super) is_swapped: bool,
}

/// How far a comparison follows a `$ref` that points at another `$ref`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Chains {
    /// As Confluent does, which sees no change behind the second one.
    FirstLink,
    ToTheEnd,
}

#[derive(Debug)]
struct Verdict {
    pair: Pair,
    fits: bool,
    /// The verdicts that were told that this pair fits.
    relied_on_by: Vec<usize>,
}

#[derive(Debug)]
pub(super) struct Comparison<'a> {
    writer: &'a Model,
    reader: &'a Model,
    chains: Chains,
    pub(super) policy: Policy,
    pub(super) budget: Budget,
    index: BTreeMap<Pair, usize>,
    verdicts: Vec<Verdict>,
    /// The verdicts to judge, for the first time or again.
    pending: BTreeSet<usize>,
    /// The verdict that is being judged.
    current: Option<usize>,
    /// A registry keeps schemas for long, so compiled patterns live only as long as the comparison.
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

    /// The models of the pair's writer and reader.
    pub(super) fn models(&self, pair: Pair) -> (&'a Model, &'a Model) {
        if pair.is_swapped { (self.reader, self.writer) } else { (self.writer, self.reader) }
    }

    /// The pair behind its `$ref`s.
    pub(super) fn follow(&self, pair: Pair) -> Pair {
        let (writer, reader) = self.models(pair);
        let follow = if self.chains == Chains::FirstLink { Model::follow_once } else { Model::follow };
        Pair { writer: follow(writer, pair.writer), reader: follow(reader, pair.reader), ..pair }
    }

    /// The faults of a pair that has been followed, once all that it depends on is decided. None means that it fits.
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
        // The newest go first. They are the deepest, so a pair is seldom judged again before all its parts are decided.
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

    /// Whether a pair fits, as far as is known. A no is final.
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

    /// Nothing if the pattern cannot be run.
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
