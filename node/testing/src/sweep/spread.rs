//! The troubles of a seed, spread over all that the command does.
//!
//! Chance alone would leave gaps in a few dozen seeds. So successive seeds take turns: among the tests, among the kinds of
//! trouble in a test, and among its topics and groups.

use super::choices::{self, Choice, HOLD_MS};
use super::survey::{Survey, Target};
use crate::trouble::fault::MORE_PARTITIONS;
use crate::trouble::library::Library;
use crate::{Fault, FaultEffect, Request};
use highwater_core::batch::crc32c;
use highwater_core::random::{SplitMix64, mix};
use highwater_core::sorted::SortedSet;

/// A trouble costs up to three seconds. So a large suite gets troubles in a part of its tests with each seed.
const TESTS_PER_SEED: usize = 20;
/// Each test has troubles at least in one of so many seeds.
const TURNS_MAX: usize = 4;
/// A test gets one more trouble for so many targets, since it may be a whole suite.
const TARGETS_PER_TROUBLE: usize = 6;
const TROUBLES_MAX: usize = 40;
/// One of so many seeds gives topics more partitions.
const MORE_PARTITIONS_EVERY: u64 = 5;

struct Dice(SplitMix64);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        (self.0.next_u64() % bound as u64) as usize
    }

    fn pick<'a, T>(&mut self, all: &'a [T]) -> Option<&'a T> {
        if all.is_empty() { None } else { all.get(self.below(all.len())) }
    }

    fn shuffle<T>(&mut self, all: &mut [T]) {
        for end in (1..all.len()).rev() {
            all.swap(end, self.below(end + 1));
        }
    }
}

impl Survey {
    /// The troubles of a seed, without those of some [kinds](super::kinds).
    pub fn draw(&self, seed: u64, without: &[String]) -> Vec<Fault> {
        let exceeds_limits = |kind: &str| self.needs_all_nodes && kind == FaultEffect::KillNode.name();
        let allows = |kind: &str| !exceeds_limits(kind) && !without.iter().any(|it| it == kind);
        let turns = self.tests.len().div_ceil(TESTS_PER_SEED).clamp(1, TURNS_MAX) as u64;
        let has_more_partitions = seed % MORE_PARTITIONS_EVERY == 1
            && allows(FaultEffect::MorePartitions.name())
            && self.targets().any(|it| it.counts.has_default_partitions);
        let mut faults = Vec::new();
        if has_more_partitions {
            faults.push(Fault::new(Request::Produce, FaultEffect::MorePartitions));
        }
        for (index, (test, targets)) in (0..).zip(&self.tests) {
            if index % turns != seed % turns {
                continue;
            }
            let name = u64::from(crc32c(test.as_deref().unwrap_or_default().as_bytes()));
            let mut test =
                Test { targets, allows: &allows, name, dice: Dice(SplitMix64::new(mix(seed) ^ name)) };
            faults.extend(test.draw(seed / turns));
            if has_more_partitions && allows(FaultEffect::Hold.name()) {
                faults.extend(test.hold_new_partition());
            }
        }
        let mut drawn = SortedSet::new();
        faults.retain(|fault| drawn.insert(fault.clone()));
        faults
    }
}

/// The draws of one seed for one test.
struct Test<'a> {
    targets: &'a [Target],
    allows: &'a dyn Fn(&str) -> bool,
    /// A hash of the test's name.
    name: u64,
    dice: Dice,
}

impl Test<'_> {
    /// `round` counts the seeds in which this test has had its turn.
    fn draw(&mut self, round: u64) -> Vec<Fault> {
        // The orders depend on the test alone, so that the rounds go through all of them.
        let mut fixed = Dice(SplitMix64::new(self.name));
        let by_weight = |target| std::iter::repeat_n(target, choices::weight(Target::request(target)));
        let (mut kinds, mut targets) =
            (self.kinds(), self.targets.iter().flat_map(by_weight).collect::<Vec<_>>());
        fixed.shuffle(&mut kinds);
        fixed.shuffle(&mut targets);
        if kinds.is_empty() {
            return Vec::new();
        }
        let (request, choice) = kinds[(round % kinds.len() as u64) as usize];
        let suited: Vec<_> =
            targets.iter().filter(|it| it.request() == request && choice.suits(it)).collect();
        let target = self.dice.pick(&suited).expect("a kind suits some target");
        let mut faults = vec![self.aim(target, choice)];
        let for_size = (self.targets.len() / TARGETS_PER_TROUBLE).clamp(1, TROUBLES_MAX);
        let next = (round % targets.len() as u64) as usize * (for_size + 1);
        let count = for_size + self.dice.below(2);
        for target in targets.iter().cycle().skip(next % targets.len()).take(count) {
            let choices: Vec<_> = self.choices(target).collect();
            faults.extend(self.dice.pick(&choices).map(|choice| self.aim(target, *choice)));
        }
        faults
    }

    fn choices(&self, target: &Target) -> impl Iterator<Item = Choice> {
        let all = choices::of(target.request()).iter().copied();
        all.filter(|choice| (self.allows)(choice.kind()) && choice.suits(target))
    }

    /// Each choice that suits some target.
    fn kinds(&self) -> Vec<(Request, Choice)> {
        let requests: SortedSet<_> = self.targets.iter().map(|it| it.request()).collect();
        let all = requests
            .into_iter()
            .flat_map(|request| choices::of(request).iter().map(move |it| (request, *it)));
        let is_possible = |(request, choice): &(Request, Choice)| {
            (self.allows)(choice.kind())
                && self.targets.iter().any(|it| it.request() == *request && choice.suits(it))
        };
        all.filter(is_possible).collect()
    }

    fn aim(&mut self, Target { blank, counts }: &Target, choice: Choice) -> Fault {
        let error = choice.error.map(str::to_owned);
        let mut fault = Fault { effect: choice.effect, ms: choice.ms, error, ..blank.clone() };
        let ends_connection = matches!(choice.effect, FaultEffect::LoseAnswer | FaultEffect::LoseRequest);
        fault.established = ends_connection && counts.libraries.contains(&Library::FranzGo);
        let mut requests = counts.all;
        if choice.is_final {
            let writers = counts
                .results
                .iter()
                .filter_map(|(client, results)| Some((client, results.filter(|it| *it > 0)?)));
            let (client, results) =
                *self.dice.pick(&writers.collect::<Vec<_>>()).expect("the choice suits the target");
            (fault.client, requests) = (Some(client.clone()), results);
        } else if choice.effect.kills_service() {
            requests = counts.of_services;
        } else if choice.effect == FaultEffect::RefuseLate {
            // Nothing could overtake the last one.
            requests -= 1;
        } else if choice.effect == FaultEffect::Hold && counts.partitions.len() > 1 {
            let partitions: Vec<_> = counts.partitions.iter().copied().collect();
            fault.partition = self.dice.pick(&partitions).copied();
            requests = (requests / partitions.len() as u32).max(1);
        }
        // Mistakes gather where a client starts and where it ends.
        fault.nth = match self.dice.below(5) {
            0 => 1,
            1 => requests,
            _ => 1 + self.dice.below(requests as usize) as u32,
        };
        fault
    }

    /// Makes the records of a topic that has got more partitions arrive in another order.
    fn hold_new_partition(&mut self) -> Option<Fault> {
        let is_affected = |it: &&Target| it.request() == Request::Fetch && it.counts.has_default_partitions;
        let fetches: Vec<_> = self.targets.iter().filter(is_affected).collect();
        let blank = self.dice.pick(&fetches)?.blank.clone();
        let partition = Some(self.dice.below(MORE_PARTITIONS as usize) as i32);
        Some(Fault { effect: FaultEffect::Hold, partition, ms: Some(HOLD_MS), ..blank })
    }
}
