//! From steps to the way of each record.

use super::journal::Entry;
use super::{Fact, Place, Stored, Visit, Way, Write};
use crate::Request;
use highwater_core::sorted::{SortedMap, SortedSet};
use std::ops::RangeInclusive;

/// How many deliveries and commits of one record are listed.
pub(super) const VISITS_MAX: usize = 16;

pub(super) type Ways = SortedMap<(Place, i64), Way>;

#[derive(Default)]
struct Tracer<'a> {
    ways: Ways,
    /// A fetch names no group, so assignments tell it.
    groups: SortedMap<(String, &'a Place), SortedSet<Option<String>>>,
    committed: SortedMap<(Option<String>, &'a Place), i64>,
    /// What each client's open transaction has done.
    open: SortedMap<String, Vec<(&'a Entry, &'a Fact)>>,
}

pub(super) fn of(entries: &[Entry]) -> Ways {
    let mut tracer = Tracer::default();
    for entry in entries {
        entry.facts.iter().for_each(|fact| tracer.see(entry, fact));
    }
    tracer.ways
}

impl<'a> Tracer<'a> {
    fn see(&mut self, entry: &'a Entry, fact: &'a Fact) {
        let mut visit = entry.visit();
        match fact {
            Fact::Wrote(write @ Write { stored: Stored::At(first), .. }) => {
                self.begin(write, *first, &visit);
                self.open
                    .entry(visit.client)
                    .or_default()
                    .extend(write.is_transactional.then_some((entry, fact)));
            }
            Fact::Assigned(places) => {
                for place in places {
                    self.groups.entry((visit.client.clone(), place)).or_default().insert(visit.group.clone());
                }
            }
            Fact::Read { place, offsets } => {
                let groups =
                    self.groups.get(&(visit.client.clone(), place)).filter(|groups| groups.len() == 1);
                visit.group = visit.group.or_else(|| groups?.first()?.clone());
                self.each(place, offsets, |way| add(&mut way.delivered, &visit));
            }
            Fact::Acknowledged { place, offsets, verb: "accepts" } if entry.step.mishap.is_none() => {
                self.each(place, offsets, |way| add(&mut way.committed, &visit));
            }
            Fact::Committed { .. } if entry.step.request == Some(Request::TxnOffsetCommit) => {
                self.open.entry(visit.client).or_default().push((entry, fact));
            }
            Fact::Committed { .. } => self.settle(fact, &visit),
            Fact::Ended { commits: true, is_stored: true } => {
                for (earlier, fact) in self.open.remove(&visit.client).unwrap_or_default() {
                    self.settle(fact, &Visit { step: visit.step, ..earlier.visit() });
                }
            }
            Fact::Ended { is_stored: true, .. } | Fact::Began { is_stored: true } => {
                drop(self.open.remove(&visit.client));
            }
            _ => {}
        }
    }

    /// A batch that an idempotent producer repeats gets its first offset again.
    fn begin(&mut self, write: &Write, first: i64, visit: &Visit) {
        for (offset, record) in (first..).zip(&write.records) {
            self.ways.entry((write.place.clone(), offset)).or_insert_with(|| Way {
                name: format!("{}@{offset}", write.place),
                key: record.key.clone(),
                value: record.value.clone(),
                written: visit.clone(),
                is_uncommitted: write.is_transactional,
                delivered: Vec::new(),
                committed: Vec::new(),
            });
        }
    }

    /// A write or a commit takes effect.
    fn settle(&mut self, fact: &'a Fact, visit: &Visit) {
        match fact {
            Fact::Wrote(Write { place, stored: Stored::At(first), records, .. }) => {
                self.each(place, &(*first..=first + records.len() as i64 - 1), |way| {
                    way.is_uncommitted = false;
                });
            }
            Fact::Committed { place, next, is_stored: true } => {
                let before = self.committed.insert((visit.group.clone(), place), *next).unwrap_or(0);
                self.each(place, &(before..=next.saturating_sub(1)), |way| add(&mut way.committed, visit));
            }
            _ => {}
        }
    }

    fn each(&mut self, place: &Place, offsets: &RangeInclusive<i64>, change: impl FnMut(&mut Way)) {
        if !offsets.is_empty() {
            let range = (place.clone(), *offsets.start())..=(place.clone(), *offsets.end());
            self.ways.range_mut(range).map(|(_, way)| way).for_each(change);
        }
    }
}

fn add(visits: &mut Vec<Visit>, visit: &Visit) {
    if visits.len() < VISITS_MAX {
        visits.push(visit.clone());
    }
}
