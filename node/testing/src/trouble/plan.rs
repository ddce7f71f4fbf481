//! Counts requests, and says which trouble is due.

use super::draws::{draw, pattern};
use super::{Effect, Request, Trouble};
use crate::Options;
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
    /// Each cluster numbers its connections.
    #[allow(dead_code, reason = "the journal does not read it yet")]
    pub(crate) connection: u64,
    /// Whether the request comes from a service that the test has handed to us.
    #[allow(dead_code, reason = "the journal does not read it yet")]
    pub(crate) is_service: bool,
}

#[derive(Debug)]
pub(crate) struct Plan {
    seed: Option<u64>,
    drawn_for: SortedSet<Trouble>,
    armed: Vec<Armed>,
    /// Those of the options and the seed, in the order in which they happened. A test repeats its own by itself.
    pub(crate) happened: Vec<Trouble>,
}

#[derive(Debug)]
struct Armed {
    trouble: Trouble,
    is_planned: bool,
    succeeded: u32,
    met: u32,
    began: Option<Instant>,
}

impl Plan {
    pub(crate) fn new(options: &Options) -> Self {
        let armed = options.troubles.iter().cloned().map(Armed::planned).collect();
        Self { seed: options.seed, drawn_for: SortedSet::new(), armed, happened: Vec::new() }
    }

    pub(crate) fn add(&mut self, trouble: Trouble) {
        self.armed.push(Armed { is_planned: false, ..Armed::planned(trouble) });
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.seed.is_none() && self.armed.is_empty()
    }

    /// The trouble that this request meets, among those with a fitting effect.
    pub(crate) fn due(&mut self, seen: Sighting<'_>, fits: impl Fn(Effect) -> bool) -> Option<Trouble> {
        self.draw_for(seen);
        self.armed.retain(|armed| !armed.is_over());
        let is_due =
            |it: &Armed| it.succeeded >= it.trouble.nth - 1 && fits(it.trouble.effect) && it.chooses(seen);
        let armed = self.armed.iter_mut().find(|armed| is_due(armed))?;
        if armed.is_planned && armed.met == 0 {
            self.happened.push(armed.trouble.clone());
        }
        armed.met = armed.met.saturating_add(1);
        armed.began.get_or_insert_with(Instant::now);
        Some(armed.trouble.clone())
    }

    /// The client gets a good answer.
    pub(crate) fn succeeded(&mut self, seen: Sighting<'_>) {
        for armed in self.armed.iter_mut().filter(|armed| armed.chooses(seen)) {
            armed.succeeded = armed.succeeded.saturating_add(1);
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
            self.armed.extend(draw(seed, &blank).into_iter().map(Armed::planned));
        }
    }
}

impl Armed {
    const fn planned(trouble: Trouble) -> Self {
        Self { trouble, is_planned: true, succeeded: 0, met: 0, began: None }
    }

    fn is_over(&self) -> bool {
        let lasts = self.trouble.effect == Effect::Refuse && self.trouble.ms.is_some();
        self.met >= self.trouble.times
            && !(lasts && self.began.is_some_and(|at| at.elapsed() < self.trouble.time()))
    }

    fn chooses(&self, seen: Sighting<'_>) -> bool {
        let Trouble { request, client, group, topic, partition, .. } = &self.trouble;
        let fits = |wanted: &Option<String>, name: &str| {
            wanted.as_ref().is_none_or(|it| it == name || *it == pattern(name))
        };
        let is_there =
            |place: &Place| fits(topic, &place.topic) && partition.is_none_or(|it| it == place.partition);
        *request == seen.request
            && fits(client, seen.client)
            && fits(group, seen.group.unwrap_or_default())
            && ((topic.is_none() && partition.is_none())
                || seen.facts.iter().filter_map(Fact::place).any(is_there))
    }
}
