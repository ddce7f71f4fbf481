//! Distributes a seed's faults over the command's tests and requests.
//!
//! Random choice alone would leave gaps in a few dozen seeds. So successive seeds rotate through the tests, through
//! the kinds of fault in a test, and through its topics and groups.

use super::choices::{self, FaultChoice, HOLD_MS};
use super::survey::{Survey, Target};
use crate::faults::fault::MORE_PARTITIONS;
use crate::faults::library::Library;
use crate::{Fault, FaultEffect, Request};
use highwater_core::batch::crc32c;
use highwater_core::random::{SplitMix64, mix};
use highwater_core::sorted::SortedSet;

/// A fault costs up to three seconds, so each seed covers only a part of a large suite.
const TESTS_PER_SEED: usize = 20;
/// Each test gets faults at least once in this many seeds.
const ROTATION_PERIOD_MAX: usize = 4;
/// A test gets an additional fault per this many targets, since it may be a whole suite.
const TARGETS_PER_FAULT: usize = 6;
const FAULTS_MAX: usize = 40;
/// One in this many seeds gives topics more partitions.
const MORE_PARTITIONS_EVERY: u64 = 5;

struct Random(SplitMix64);

impl Random {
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
    /// Returns a seed's faults, except those whose [`Fault::kind`] is in `without`.
    pub fn draw(&self, seed: u64, without: &[String]) -> Vec<Fault> {
        let exceeds_limits = |kind: &str| self.needs_all_nodes && kind == FaultEffect::KillNode.name();
        let allows = |kind: &str| !exceeds_limits(kind) && !without.iter().any(|it| it == kind);
        let period = self.tests.len().div_ceil(TESTS_PER_SEED).clamp(1, ROTATION_PERIOD_MAX) as u64;
        let has_more_partitions = seed % MORE_PARTITIONS_EVERY == 1
            && allows(FaultEffect::MorePartitions.name())
            && self.targets().any(|it| it.counts.has_default_partitions);
        let mut faults = Vec::new();
        if has_more_partitions {
            faults.push(Fault::new(Request::Produce, FaultEffect::MorePartitions));
        }
        for (index, (test, targets)) in (0..).zip(&self.tests) {
            if index % period != seed % period {
                continue;
            }
            let name = u64::from(crc32c(test.as_deref().unwrap_or_default().as_bytes()));
            let mut test = TestSampler {
                targets,
                allows: &allows,
                name,
                random: Random(SplitMix64::new(mix(seed) ^ name)),
            };
            faults.extend(test.draw(seed / period));
            if has_more_partitions && allows(FaultEffect::Hold.name()) {
                faults.extend(test.hold_new_partition());
            }
        }
        let mut drawn = SortedSet::new();
        faults.retain(|fault| drawn.insert(fault.clone()));
        faults
    }
}

/// Draws the faults of one seed for one test.
struct TestSampler<'a> {
    targets: &'a [Target],
    allows: &'a dyn Fn(&str) -> bool,
    /// A hash of the test's name.
    name: u64,
    random: Random,
}

impl TestSampler<'_> {
    /// `round` counts the seeds that have covered this test.
    fn draw(&mut self, round: u64) -> Vec<Fault> {
        // The shuffles depend only on the test, so that successive rounds visit every entry.
        let mut fixed = Random(SplitMix64::new(self.name));
        let by_weight = |target| std::iter::repeat_n(target, choices::weight(Target::request(target)));
        let mut kinds = self.kinds();
        let mut targets: Vec<_> = self.targets.iter().flat_map(by_weight).collect();
        fixed.shuffle(&mut kinds);
        fixed.shuffle(&mut targets);
        if kinds.is_empty() {
            return Vec::new();
        }
        let (request, choice) = kinds[(round % kinds.len() as u64) as usize];
        let applicable: Vec<_> =
            targets.iter().filter(|it| it.request() == request && choice.is_applicable_to(it)).collect();
        let target = self.random.pick(&applicable).expect("a kind suits some target");
        let mut faults = vec![self.build_fault(target, choice)];
        let for_size = (self.targets.len() / TARGETS_PER_FAULT).clamp(1, FAULTS_MAX);
        let next = (round % targets.len() as u64) as usize * (for_size + 1);
        let count = for_size + self.random.below(2);
        for target in targets.iter().cycle().skip(next % targets.len()).take(count) {
            let choices: Vec<_> = self.choices(target).collect();
            faults.extend(self.random.pick(&choices).map(|choice| self.build_fault(target, *choice)));
        }
        faults
    }

    fn choices(&self, target: &Target) -> impl Iterator<Item = FaultChoice> {
        let all = choices::of(target.request()).iter().copied();
        all.filter(|choice| (self.allows)(choice.kind()) && choice.is_applicable_to(target))
    }

    /// Returns each choice that applies to some target.
    fn kinds(&self) -> Vec<(Request, FaultChoice)> {
        let requests: SortedSet<_> = self.targets.iter().map(|it| it.request()).collect();
        let all = requests
            .into_iter()
            .flat_map(|request| choices::of(request).iter().map(move |it| (request, *it)));
        let is_possible = |(request, choice): &(Request, FaultChoice)| {
            (self.allows)(choice.kind())
                && self.targets.iter().any(|it| it.request() == *request && choice.is_applicable_to(it))
        };
        all.filter(is_possible).collect()
    }

    fn build_fault(&mut self, Target { template, counts }: &Target, choice: FaultChoice) -> Fault {
        let error = choice.error_for(counts).map(str::to_owned);
        let mut fault = Fault { effect: choice.effect, ms: choice.ms, error, ..template.clone() };
        let ends_connection = matches!(choice.effect, FaultEffect::LoseAnswer | FaultEffect::LoseRequest);
        fault.established = ends_connection && counts.libraries.contains(&Library::FranzGo);
        let mut requests = counts.all;
        if choice.is_non_retriable {
            let writers = counts
                .output_writes
                .iter()
                .filter_map(|(client, output_writes)| Some((client, output_writes.filter(|it| *it > 0)?)));
            let (client, output_writes) =
                *self.random.pick(&writers.collect::<Vec<_>>()).expect("the choice suits the target");
            fault.client = Some(client.clone());
            requests = output_writes;
        } else if choice.effect.kills_service() {
            requests = counts.from_services;
        } else if choice.effect == FaultEffect::RefuseLate {
            // Nothing could overtake the last one.
            requests -= 1;
        } else if choice.effect == FaultEffect::Hold && counts.partitions.len() > 1 {
            let partitions: Vec<_> = counts.partitions.iter().copied().collect();
            fault.partition = self.random.pick(&partitions).copied();
            requests = (requests / partitions.len() as u32).max(1);
        }
        // Bugs are most common at a client's first and last requests.
        fault.nth = match self.random.below(5) {
            0 => 1,
            1 => requests,
            _ => 1 + self.random.below(requests as usize) as u32,
        };
        fault
    }

    /// Makes the records of a topic that has got more partitions arrive in another order.
    fn hold_new_partition(&mut self) -> Option<Fault> {
        let is_affected = |it: &&Target| it.request() == Request::Fetch && it.counts.has_default_partitions;
        let fetches: Vec<_> = self.targets.iter().filter(is_affected).collect();
        let template = self.random.pick(&fetches)?.template.clone();
        let partition = Some(self.random.below(MORE_PARTITIONS as usize) as i32);
        Some(Fault { effect: FaultEffect::Hold, partition, ms: Some(HOLD_MS), ..template })
    }
}
