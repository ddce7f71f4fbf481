//! Derives a cluster configuration and a list of steps from a seed.
//!
//! Each step has its own random generator, so its choices stay the same when the shrinker removes other steps.

use super::steps::{HTTP_STEPS, MIRROR_STEPS, OPENING, STEPS, STORE_STEPS, Step};
use std::fmt;

/// The number of random steps after the opening steps.
const DRAWN_STEPS: u64 = 7;

/// Fewer for a drill with an object store, because its steps take longer and it ends with a restore.
const DRAWN_STEPS_WITH_STORE: u64 = 5;

/// From this seed on, clusters back up into an object store. From `FIRST_SEED_WITH_MIRROR` on, they mirror another
/// cluster instead.
const FIRST_SEED_WITH_STORE: u64 = 57_000;
const FIRST_SEED_WITH_MIRROR: u64 = 580_000;

/// From this seed on, clusters serve records over HTTP, and have neither a store nor a mirror.
const FIRST_SEED_WITH_HTTP: u64 = 6_000_000;

/// SplitMix64, implemented here so that no crate upgrade can change the meaning of a seed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rng(u64);

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Derives an independent generator from this one and `name`.
    fn derive(self, name: &str) -> Self {
        name.bytes().fold(self, |mut rng, byte| Self(rng.next_u64() ^ u64::from(byte)))
    }

    fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.next_u64() % bound
    }

    pub(super) fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize].clone()
    }

    pub(super) fn shuffled<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last as u64 + 1) as usize);
        }
        items
    }
}

/// The initial configuration of a drill's cluster. Nodes 1 to 3 are voters.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClusterConfig {
    pub(super) nodes: i64,
    pub(super) min_isr: usize,
    /// Steps prefer this node, because most bugs need several faults on the same node.
    pub(super) focus_node: i64,
    /// Whether the focus node is configured with a different `min.insync.replicas`.
    pub(super) has_min_isr_override: bool,
    /// Whether nodes write metadata snapshots very frequently.
    pub(super) has_snapshots: bool,
    /// Whether the nodes back up into an object store.
    pub(super) has_store: bool,
    /// Whether the cluster mirrors another one.
    pub(super) has_mirror: bool,
    /// Whether the nodes serve records over HTTP.
    pub(super) has_http: bool,
}

/// A step, and the seed of its random generator.
#[derive(Clone, Copy)]
pub(super) struct PlannedStep {
    pub(super) step: &'static Step,
    pub(super) seed: u64,
}

impl PlannedStep {
    /// Parses the `Display` format.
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

impl fmt::Display for PlannedStep {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}", self.step.name, self.seed)
    }
}

pub(super) fn config(seed: u64) -> ClusterConfig {
    let mut rng = Rng::new(seed).derive("shape");
    let has_store = (FIRST_SEED_WITH_STORE..FIRST_SEED_WITH_MIRROR).contains(&seed);
    let has_mirror = (FIRST_SEED_WITH_MIRROR..FIRST_SEED_WITH_HTTP).contains(&seed);
    let nodes =
        rng.pick(if has_store || has_mirror { &[1, 1, 1, 3, 3, 3, 3, 4] } else { &[1, 3, 3, 3, 4, 4, 4, 4] });
    let is_cluster = nodes > 1;
    ClusterConfig {
        nodes,
        min_isr: if is_cluster { rng.pick(&[2, 2, 2, 2, 2, 1]) } else { 1 },
        focus_node: if rng.one_in(2) { nodes } else { 1 + rng.below(nodes as u64) as i64 },
        has_min_isr_override: is_cluster && rng.one_in(3),
        has_snapshots: rng.one_in(2),
        has_store,
        has_mirror,
        has_http: seed >= FIRST_SEED_WITH_HTTP,
    }
}

pub(super) fn steps(seed: u64) -> Vec<PlannedStep> {
    let mut rng = Rng::new(seed).derive("steps");
    let opening = OPENING.iter().map(|name| STEPS.iter().find(|step| step.name == *name));
    let mut steps: Vec<&Step> = opening.map(|step| step.expect("it is in the table")).collect();
    let ClusterConfig { has_store, has_mirror, has_http, .. } = config(seed);
    for _ in 0..if has_store { DRAWN_STEPS_WITH_STORE } else { DRAWN_STEPS } {
        let table = if has_mirror {
            MIRROR_STEPS
        } else if has_store && rng.below(5) < 3 {
            STORE_STEPS
        } else if has_http && rng.below(5) < 3 {
            HTTP_STEPS
        } else {
            STEPS
        };
        let base_rng = Rng::new(rng.next_u64());
        let before = steps[steps.len() - 1];
        // Repeating a step with another seed repeats its command with different flags.
        let is_repeated = rng.one_in(4) && before.is_command;
        steps.push(if is_repeated { before } else { pick_weighted(table, base_rng) });
    }
    steps.into_iter().map(|step| PlannedStep { step, seed: rng.below(10_000) }).collect()
}

/// Each step draws as many numbers as its weight, and the highest number wins. A new step in the table therefore
/// changes a seed's plan only at the positions that it wins.
fn pick_weighted(table: &'static [Step], base_rng: Rng) -> &'static Step {
    let highest_draw = |step: &&Step| {
        let mut rng = base_rng.derive(step.name);
        (0..step.weight).map(|_| rng.next_u64()).max()
    };
    table.iter().max_by_key(highest_draw).expect("there are steps")
}

#[test]
fn seeds_reach_every_step_and_a_printed_step_can_be_read_again() {
    for (first, has_store) in [(0, false), (FIRST_SEED_WITH_STORE, true)] {
        let seeds = first..first + 400;
        let drawn: Vec<PlannedStep> = seeds.flat_map(|seed| steps(seed).split_off(OPENING.len())).collect();
        let is_drawn = |step: &Step| drawn.iter().any(|planned| planned.step.name == step.name);
        for step in STEPS {
            assert!(is_drawn(step), "no seed from {first} on draws {}", step.name);
        }
        for step in STORE_STEPS {
            assert_eq!(is_drawn(step), has_store, "seeds from {first} on, and {}", step.name);
        }
        assert!(MIRROR_STEPS.iter().all(|step| !is_drawn(step)));
        for text in drawn.iter().map(PlannedStep::to_string) {
            assert_eq!(PlannedStep::parse(&text).map(|planned| planned.to_string()), Some(text));
        }
    }
}

#[test]
fn seeds_reach_every_step_of_a_migration_and_of_http() {
    let seeds =
        [FIRST_SEED_WITH_MIRROR, FIRST_SEED_WITH_HTTP].into_iter().flat_map(|first| first..first + 100);
    let drawn = Vec::from_iter(seeds.flat_map(steps));
    for step in MIRROR_STEPS.iter().chain(HTTP_STEPS) {
        let planned = drawn.iter().find(|planned| planned.step.name == step.name).expect(step.name);
        assert!(PlannedStep::parse(&planned.to_string()).is_some());
    }
}
