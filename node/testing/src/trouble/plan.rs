//! Counts requests, and says which trouble is due.

use super::aim::Aim;
use super::draws::draw;
use super::fault::{Fault, FaultEffect};
use super::library::Library;
use super::names::{matches, pattern};
use super::usage::{Sender, Usage};
use super::{Effect, Request, Trouble};
use crate::Setup;
use crate::timeline::{Fact, Place};
use highwater_core::sorted::SortedSet;
use tokio::time::Instant;

/// A seed draws for so many topics and groups.
const SUBJECTS_MAX: usize = 10_000;

/// What a trouble can choose a request by.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sighting<'a> {
    pub(crate) request: Request,
    pub(crate) client: &'a str,
    pub(crate) group: Option<&'a str>,
    pub(crate) facts: &'a [Fact],
    /// Numbered per cluster.
    pub(crate) connection: u64,
    /// Whether it comes from a service that the test has handed to us.
    pub(crate) is_service: bool,
    pub(crate) library: Library,
    /// Whether its connection has had a response, besides that to ApiVersions.
    pub(crate) is_established: bool,
}

/// A trouble that meets a request.
#[derive(Clone, Debug)]
pub(crate) struct Met {
    pub(crate) fault: Fault,
    /// The partitions of the request that the trouble has chosen.
    pub(crate) places: Vec<Place>,
    /// False if the trouble has met an earlier request, too.
    pub(crate) is_first: bool,
}

#[derive(Debug)]
pub(crate) struct Plan {
    seed: Option<u64>,
    drawn_for: SortedSet<Trouble>,
    armed: Vec<Armed>,
    pub(crate) aim: Aim,
    pub(crate) usage: Usage,
    /// Those of the setup and the seed, in the order in which they happened. A test repeats its own by itself.
    pub(crate) happened: Vec<Fault>,
}

#[derive(Debug)]
struct Armed {
    fault: Fault,
    origin: Origin,
    succeeded: u32,
    met: u32,
    began: Option<Instant>,
    chosen: Chosen,
}

/// Where a trouble comes from.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Setup,
    Seed,
    /// A test has set it while the cluster ran.
    Test(String),
    /// The same, and the test has been told at its end whether the trouble came.
    EndedTest,
}

impl Origin {
    pub(crate) const fn is_test(&self) -> bool {
        matches!(self, Self::Test(_) | Self::EndedTest)
    }
}

/// The search for the name that `which` means.
#[derive(Debug, Default)]
struct Chosen {
    names_seen: usize,
    matches: u32,
    name: Option<String>,
}

impl Plan {
    pub(crate) fn new(setup: &Setup) -> Self {
        let armed =
            setup.effective_troubles().map(|fault| Armed::new(fault.clone(), Origin::Setup)).collect();
        let (drawn_for, usage, happened) = Default::default();
        let aim = Aim { spare: setup.spare.clone(), only: setup.only.clone() };
        Self { seed: setup.seed, aim, drawn_for, armed, usage, happened }
    }

    pub(crate) fn add(&mut self, fault: Fault) {
        self.armed.push(Armed::new(fault, Origin::Test(self.usage.current_test().to_owned())));
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.seed.is_none() && self.armed.is_empty()
    }

    /// The trouble that this request meets, among those with a fitting effect.
    pub(crate) fn due(&mut self, seen: Sighting<'_>, fits: impl Fn(FaultEffect) -> bool) -> Option<Met> {
        self.see(seen);
        self.armed.retain(|armed| !armed.is_over());
        let usage = &self.usage;
        let is_allowed = self.aim.allows(seen);
        let armed =
            self.armed.iter_mut().filter(|armed| is_allowed || armed.ignores_aim()).find(|armed| {
                let suits_connection = seen.is_established || !armed.fault.established;
                armed.succeeded >= armed.fault.nth - 1
                    && suits_connection
                    && fits(armed.fault.effect)
                    && armed.chooses(seen, usage)
            })?;
        let is_first = armed.met == 0;
        if is_first && !armed.origin.is_test() {
            self.happened.push(armed.fault.clone());
        }
        armed.met = armed.met.saturating_add(1);
        armed.began.get_or_insert_with(Instant::now);
        let places = armed.places(seen).cloned().collect();
        Some(Met { fault: armed.fault.clone(), places, is_first })
    }

    /// The client gets a good answer.
    pub(crate) fn succeeded(&mut self, seen: Sighting<'_>, sender: Sender) {
        self.see(seen);
        let is_allowed = self.aim.allows(seen);
        self.aim.note_matches(seen, &mut self.usage.matched);
        if is_allowed {
            self.usage.count(seen, sender);
        }
        let counting = self.armed.iter_mut().filter(|armed| is_allowed || armed.ignores_aim());
        for armed in counting.filter(|armed| armed.chooses(seen, &self.usage)) {
            armed.succeeded = armed.succeeded.saturating_add(1);
        }
    }

    /// Returns the troubles that the test has set and that have met no request.
    pub(crate) fn end_test(&mut self, test: &str) -> Vec<Fault> {
        self.usage.end_test(test);
        let own = Origin::Test(test.to_owned());
        let unmet = self.unmet(|origin| *origin == own);
        self.armed
            .iter_mut()
            .filter(|armed| armed.origin == own)
            .for_each(|armed| armed.origin = Origin::EndedTest);
        unmet
    }

    /// The troubles of some origins that have met no request.
    pub(crate) fn unmet(&self, counts: impl Fn(&Origin) -> bool) -> Vec<Fault> {
        let unmet = self.armed.iter().filter(|armed| armed.met == 0 && counts(&armed.origin));
        unmet.map(|armed| armed.fault.clone()).collect()
    }

    fn see(&mut self, seen: Sighting<'_>) {
        self.usage.see(seen);
        self.draw_for(seen);
        for armed in &mut self.armed {
            armed.look_for_its_name(&self.usage);
        }
    }

    fn draw_for(&mut self, seen: Sighting<'_>) {
        let Some(seed) = self.seed.filter(|_| self.drawn_for.len() < SUBJECTS_MAX) else { return };
        let blank = Trouble { group: seen.group.map(pattern), ..Trouble::new(seen.request, Effect::Refuse) };
        let of_topic = |place: &Place| Trouble { topic: Some(pattern(&place.topic)), ..blank.clone() };
        let blanks = match seen.request {
            Request::Produce | Request::Fetch => {
                seen.facts.iter().filter_map(Fact::place).map(of_topic).collect()
            }
            _ => vec![blank],
        };
        for blank in blanks.into_iter().filter(|blank| self.drawn_for.insert(blank.clone())) {
            self.armed.extend(draw(seed, &blank).into_iter().map(|it| Armed::new(it.into(), Origin::Seed)));
        }
    }
}

/// Whether `name` is the wanted one, or differs from it only in parts that look random.
fn fits(wanted: Option<&String>, name: &str) -> bool {
    wanted.is_none_or(|wanted| wanted == name || (wanted.contains('*') && *wanted == pattern(name)))
}

impl Armed {
    fn new(fault: Fault, origin: Origin) -> Self {
        Self { fault, origin, succeeded: 0, met: 0, began: None, chosen: Chosen::default() }
    }

    /// More partitions change a topic for all its clients.
    fn ignores_aim(&self) -> bool {
        self.origin.is_test() || self.fault.effect == FaultEffect::MorePartitions
    }

    fn is_over(&self) -> bool {
        let has_time_left = self.began.is_some_and(|at| at.elapsed() < self.fault.time());
        self.met >= self.fault.times && !(self.fault.lasts() && has_time_left)
    }

    fn look_for_its_name(&mut self, usage: &Usage) {
        let (Fault { test, group, topic, which, .. }, chosen) = (&self.fault, &mut self.chosen);
        if which.is_none() || chosen.name.is_some() || !fits(test.as_ref(), usage.current_test()) {
            return;
        }
        let scope = if test.is_some() { usage.current_scope() } else { Some(&usage.whole) };
        let (Some(scope), Some(glob)) = (scope, group.as_ref().or(topic.as_ref())) else { return };
        let names = if group.is_some() { &scope.groups.order } else { &scope.topics.order };
        for name in names.iter().skip(chosen.names_seen).filter(|name| matches(glob, name)) {
            chosen.matches += 1;
            if Some(chosen.matches) == *which {
                chosen.name = Some(name.clone());
            }
        }
        chosen.names_seen = names.len();
    }

    fn chooses(&self, seen: Sighting<'_>, usage: &Usage) -> bool {
        let fault = &self.fault;
        if fault.request != seen.request || !fits(fault.test.as_ref(), usage.current_test()) {
            return false;
        }
        let is_its_group = match (&fault.group, fault.which) {
            (Some(_), Some(_)) => seen.group.is_some() && self.chosen.name.as_deref() == seen.group,
            (group, _) => fits(group.as_ref(), seen.group.unwrap_or_default()),
        };
        let names_place = fault.topic.is_some() || fault.partition.is_some();
        let suits_effect = match fault.effect {
            FaultEffect::KillService | FaultEffect::KillServiceAfter => seen.is_service,
            FaultEffect::MorePartitions => {
                self.places(seen).any(|it| usage.has_default_partitions(&it.topic))
            }
            _ => true,
        };
        is_its_group
            && suits_effect
            && fits(fault.client.as_ref(), seen.client)
            && (!names_place || self.places(seen).next().is_some())
    }

    fn places<'a>(&self, seen: Sighting<'a>) -> impl Iterator<Item = &'a Place> {
        let Fault { group, topic, which, partition, .. } = &self.fault;
        let counts_topics = which.is_some() && group.is_none();
        seen.facts.iter().filter_map(Fact::place).filter(move |place| {
            let is_its_topic = if counts_topics {
                self.chosen.name.as_deref() == Some(&*place.topic)
            } else {
                fits(topic.as_ref(), &place.topic)
            };
            is_its_topic && partition.is_none_or(|it| it == place.partition)
        })
    }
}
