//! What a seed stands for: the shape of a cluster, and a list of steps.
//!
//! Each step has dice of its own, so it chooses as before when the shrinker takes other steps away.

use super::steps::{HTTP_STEPS, MIRROR_STEPS, OPENING, STEPS, STORE_STEPS, Step};
use std::fmt;

/// Steps that a seed draws, behind the opening ones.
const DRAWN_STEPS: u64 = 7;

/// The same in a drill with an object store, whose steps take longer and which ends with a restore.
const DRAWN_STEPS_WITH_STORE: u64 = 5;

/// From this seed on the clusters back up into an object store, and from the next one on they mirror another cluster instead.
const FIRST_SEED_WITH_STORE: u64 = 57_000;
const FIRST_SEED_WITH_MIRROR: u64 = 580_000;

/// From this seed on they do neither, and serve records over HTTP.
const FIRST_SEED_WITH_HTTP: u64 = 6_000_000;

/// SplitMix64. It is written out here because a seed must mean the same after an upgrade of a crate.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dice(u64);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Other dice, which depend on these and on a name.
    fn named(self, name: &str) -> Self {
        name.bytes().fold(self, |mut dice, byte| Self(dice.roll() ^ u64::from(byte)))
    }

    fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.roll() % bound
    }

    pub(super) fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.below(of.len() as u64) as usize].clone()
    }

    pub(super) fn shuffled<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last as u64 + 1) as usize);
        }
        items
    }
}

/// The cluster with which a drill begins. Nodes 1 to 3 vote.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) nodes: i64,
    pub(super) min_isr: usize,
    /// Steps choose this node more often than the others: most faults need several things to meet on one node.
    pub(super) unlucky: i64,
    /// Whether the unlucky node's file has the other value of `min.insync.replicas`.
    pub(super) has_odd_file: bool,
    /// Whether nodes write snapshots of the metadata all the time.
    pub(super) has_snapshots: bool,
    /// Whether the nodes back up into an object store.
    pub(super) has_store: bool,
    /// Whether the cluster mirrors another one.
    pub(super) has_mirror: bool,
    /// Whether the nodes serve records over HTTP.
    pub(super) has_http: bool,
}

/// A step, and the seed of its dice.
#[derive(Clone, Copy)]
pub(super) struct Draw {
    pub(super) step: &'static Step,
    pub(super) seed: u64,
}

impl Draw {
    /// Reads what `Display` writes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (name, seed) = text.split_once(':')?;
        let step = STEPS
            .iter()
            .chain(STORE_STEPS)
            .chain(MIRROR_STEPS)
            .chain(HTTP_STEPS)
            .find(|step| step.name == name)?;
        Some(Self { step, seed: seed.parse().ok()? })
    }
}

impl fmt::Display for Draw {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.step.name, self.seed)
    }
}

pub(super) fn shape(seed: u64) -> Shape {
    let mut dice = Dice::new(seed).named("shape");
    let has_store = (FIRST_SEED_WITH_STORE..FIRST_SEED_WITH_MIRROR).contains(&seed);
    let has_mirror = (FIRST_SEED_WITH_MIRROR..FIRST_SEED_WITH_HTTP).contains(&seed);
    let nodes = dice.pick(if has_store || has_mirror {
        &[1, 1, 1, 3, 3, 3, 3, 4]
    } else {
        &[1, 3, 3, 3, 4, 4, 4, 4]
    });
    let is_cluster = nodes > 1;
    Shape {
        nodes,
        min_isr: if is_cluster { dice.pick(&[2, 2, 2, 2, 2, 1]) } else { 1 },
        unlucky: if dice.one_in(2) { nodes } else { 1 + dice.below(nodes as u64) as i64 },
        has_odd_file: is_cluster && dice.one_in(3),
        has_snapshots: dice.one_in(2),
        has_store,
        has_mirror,
        has_http: seed >= FIRST_SEED_WITH_HTTP,
    }
}

pub(super) fn steps(seed: u64) -> Vec<Draw> {
    let mut dice = Dice::new(seed).named("steps");
    let opening = OPENING.iter().map(|name| STEPS.iter().find(|step| step.name == *name));
    let mut steps: Vec<&Step> = opening.map(|step| step.expect("it is in the table")).collect();
    let Shape { has_store, has_mirror, has_http, .. } = shape(seed);
    for _ in 0..if has_store { DRAWN_STEPS_WITH_STORE } else { DRAWN_STEPS } {
        let table = if has_mirror {
            MIRROR_STEPS
        } else if has_store && dice.below(5) < 3 {
            STORE_STEPS
        } else if has_http && dice.below(5) < 3 {
            HTTP_STEPS
        } else {
            STEPS
        };
        let lottery = Dice::new(dice.roll());
        let before = steps[steps.len() - 1];
        // The same step again, with other dice, is a command that is repeated with other flags.
        let is_repeated = dice.one_in(4) && before.is_command;
        steps.push(if is_repeated { before } else { winner(table, lottery) });
    }
    steps.into_iter().map(|step| Draw { step, seed: dice.below(10_000) }).collect()
}

/// Each step draws as many tickets as its weight, and the highest wins. So a new step in the table changes only those places of a
/// seed that it wins.
fn winner(table: &'static [Step], lottery: Dice) -> &'static Step {
    let best_ticket = |step: &&Step| {
        let mut dice = lottery.named(step.name);
        (0..step.weight).map(|_| dice.roll()).max()
    };
    table.iter().max_by_key(best_ticket).expect("there are steps")
}

#[test]
fn seeds_reach_every_step_and_a_printed_step_can_be_read_again() {
    for (first, has_store) in [(0, false), (FIRST_SEED_WITH_STORE, true)] {
        let seeds = first..first + 400;
        let drawn: Vec<Draw> = seeds.flat_map(|seed| steps(seed).split_off(OPENING.len())).collect();
        let is_drawn = |step: &Step| drawn.iter().any(|draw| draw.step.name == step.name);
        for step in STEPS {
            assert!(is_drawn(step), "no seed from {first} on draws {}", step.name);
        }
        for step in STORE_STEPS {
            assert_eq!(is_drawn(step), has_store, "seeds from {first} on, and {}", step.name);
        }
        assert!(MIRROR_STEPS.iter().all(|step| !is_drawn(step)));
        for text in drawn.iter().map(Draw::to_string) {
            assert_eq!(Draw::parse(&text).map(|draw| draw.to_string()), Some(text));
        }
    }
}

#[test]
fn seeds_reach_every_step_of_a_migration_and_of_http() {
    let seeds =
        [FIRST_SEED_WITH_MIRROR, FIRST_SEED_WITH_HTTP].into_iter().flat_map(|first| first..first + 100);
    let drawn = Vec::from_iter(seeds.flat_map(steps));
    for step in MIRROR_STEPS.iter().chain(HTTP_STEPS) {
        let draw = drawn.iter().find(|draw| draw.step.name == step.name).expect(step.name);
        assert!(Draw::parse(&draw.to_string()).is_some());
    }
}
