//! A simulated schema registry client, which chooses random reads or writes.

use super::call::{Answer, Ask, Call, Outcome, Purpose, Subject};
use super::model::{Level, Schema};
use super::subject::Sighting;
use super::{Complaint, Ledger};
use crate::shared::rng::Rng;

/// The probability, in permille, that a run that allows schema registry clients actually has them.
const RUNS_PERMILLE: u32 = 600;

const WRITERS: usize = 3;
const READERS: usize = 2;

/// All writers send their requests at multiples of this interval, so that the requests overlap.
const BEAT_MS: u64 = 200;

/// The generation of the subject in which each writer registers a final version after the faults end.
const LAST_GENERATION: u64 = u64::MAX;

/// A simulated schema registry client: a writer or a reader. It has at most one request in flight.
#[derive(Debug)]
pub(crate) struct Actor {
    rng: Rng,
    is_writer: bool,
    /// The operation to send next instead of a random one: a follow-up to the last operation, or a retry.
    follow_up: Option<Ask>,
    /// Whether the client is in the run's final phase, in which it retries each request until the registry
    /// answers it.
    is_ending: bool,
}

impl Actor {
    /// Creates the registry clients of a run. Some runs randomly have none.
    pub(crate) fn all(rng: &mut Rng, ledger: &mut Ledger) -> Vec<Self> {
        if !rng.happens(RUNS_PERMILLE) {
            return Vec::new();
        }
        ledger.working = WRITERS + READERS;
        let actor =
            |number| Self { rng: rng.fork(), is_writer: number < WRITERS, follow_up: None, is_ending: false };
        (0..ledger.working).map(actor).collect()
    }

    /// Returns the client's next request. `None` means that the client has finished, and this method must not
    /// be called again.
    pub(crate) fn next(&mut self, ledger: &mut Ledger) -> Option<Call> {
        if ledger.is_ending() && !self.is_ending {
            self.is_ending = true;
            let subject = Subject { generation: LAST_GENERATION, purpose: Purpose::Parts };
            let schema = Schema::Part(self.rng.below(1 << 20));
            self.follow_up = self.is_writer.then_some(Ask::Register(subject, schema));
        }
        let ask = match self.follow_up.take() {
            Some(ask) => Some(ask),
            None if self.is_ending => ledger.last_read(),
            None if self.is_writer => Some(self.draw_change(ledger)),
            None => Some(self.draw_read(ledger)),
        };
        if ask.is_none() {
            ledger.working -= 1;
        }
        Some(ledger.begin(ask?))
    }

    /// Checks the response to `call` (`None` if no response will arrive) and plans a follow-up. Returns whether
    /// the registry's leader answered the call.
    pub(crate) fn told(
        &mut self,
        ledger: &mut Ledger,
        call: Call,
        answer: Option<&Answer>,
    ) -> Result<bool, Complaint> {
        let outcome = ledger.end(&call, answer)?;
        let is_answered = matches!(outcome, Outcome::Done(_) | Outcome::Refused(_));
        let goes_on = matches!(outcome, Outcome::Done(_)) && !self.is_ending && self.rng.happens(600);
        self.follow_up = match call.ask {
            ask if self.is_ending && !is_answered => Some(ask),
            Ask::Delete { subject, version, is_permanent: false } if goes_on => {
                Some(Ask::Delete { subject, version, is_permanent: true })
            }
            Ask::Register(subject, schema) if goes_on => Some(Ask::LookUp(subject, schema)),
            _ => None,
        };
        Ok(is_answered)
    }

    /// Returns the delay before the client's next request, in milliseconds.
    pub(crate) fn rest_ms(&mut self, now_ms: u64) -> u64 {
        if self.is_ending {
            self.rng.within(5, 30)
        } else if self.follow_up.is_some() {
            1
        } else if self.is_writer {
            BEAT_MS - now_ms % BEAT_MS + self.rng.below(3)
        } else {
            self.rng.within(20, 200)
        }
    }

    fn draw_change(&mut self, ledger: &Ledger) -> Ask {
        let of = |purpose| Subject { generation: ledger.generation(), purpose };
        let orders = of(*self.rng.pick(&[Purpose::Lasting, Purpose::Lasting, Purpose::Passing]));
        let parts = of(Purpose::Parts);
        match self.rng.below(20) {
            0 => Ask::SetLevel(orders, *self.rng.pick(&Level::ALL)),
            1 => Ask::Delete {
                subject: of(Purpose::Passing),
                version: None,
                is_permanent: self.rng.happens(200),
            },
            2 | 3 => self.draw_deletion(ledger, orders),
            4 => self.draw_deletion(ledger, parts),
            5 | 6 => Ask::Register(parts, Schema::Part(self.rng.below(4))),
            7 | 8 => self.draw_import(ledger, of(Purpose::Imported)),
            // Register a schema that the subject has or once had.
            9 if let Some(seen) = self.draw_sighting(ledger, orders) => Ask::Register(orders, seen.schema),
            _ => {
                let part = if self.rng.happens(250) { self.draw_sighting(ledger, parts) } else { None };
                Ask::Register(
                    orders,
                    Schema::draw_order(&mut self.rng, part.map(|seen| (parts, seen.version))),
                )
            }
        }
    }

    /// Returns a request to delete one version of `subject`. It usually targets the highest version, whose
    /// number a faulty registry could easily reuse.
    fn draw_deletion(&mut self, ledger: &Ledger, subject: Subject) -> Ask {
        let lowest = if subject.purpose == Purpose::Lasting { 2 } else { 1 };
        let highest = sightings(ledger, subject).iter().map(|seen| seen.version).fold(lowest, i32::max);
        let version = if self.rng.happens(600) { highest } else { self.draw_number(lowest, highest) };
        Ask::Delete { subject, version: Some(version), is_permanent: self.rng.happens(200) }
    }

    /// Returns an import request with an id that is already in use or that other writers are about to receive.
    /// If `subject` is not in import mode yet, returns the request that enables the mode.
    fn draw_import(&mut self, ledger: &Ledger, subject: Subject) -> Ask {
        if !ledger.subjects.get(&subject).is_some_and(|history| history.is_importing) {
            return Ask::BeginImport(subject);
        }
        let highest = highest_id(ledger);
        let id = self.draw_number(1.max(highest - 4), highest + 4);
        let schema = match ledger.ids.get(&id) {
            Some((known, _)) if known.part().is_none() && self.rng.happens(300) => *known,
            _ => Schema::draw_order(&mut self.rng, None),
        };
        Ask::Import { subject, schema, id, version: self.draw_number(1, 6) }
    }

    fn draw_read(&mut self, ledger: &Ledger) -> Ask {
        let newest = ledger.generation();
        let generation = if self.rng.happens(800) { newest } else { self.rng.within(0, newest) };
        let purposes =
            [Purpose::Lasting, Purpose::Lasting, Purpose::Passing, Purpose::Parts, Purpose::Imported];
        let subject = Subject { generation, purpose: *self.rng.pick(&purposes) };
        match (self.rng.below(10), self.draw_sighting(ledger, subject)) {
            (0, Some(seen)) => Ask::ByGuid(ledger.ids[&seen.id].1.clone(), seen.id),
            (1, Some(seen)) => Ask::ById(seen.id),
            (2, Some(seen)) => Ask::Version(subject, Some(seen.version)),
            (3, Some(seen)) => Ask::LookUp(subject, seen.schema),
            (4, _) => Ask::ById(self.draw_number(1, highest_id(ledger) + 1)),
            (5, _) => Ask::Level(subject),
            (6 | 7, _) => Ask::Versions(subject),
            _ => Ask::Version(subject, None),
        }
    }

    fn draw_sighting(&mut self, ledger: &Ledger, subject: Subject) -> Option<Sighting> {
        let all = sightings(ledger, subject);
        (!all.is_empty()).then(|| *self.rng.pick(all))
    }

    fn draw_number(&mut self, from: i32, to: i32) -> i32 {
        self.rng.within(from as u64, to as u64) as i32
    }
}

fn sightings(ledger: &Ledger, subject: Subject) -> &[Sighting] {
    ledger.subjects.get(&subject).map_or(&[], |history| &history.sightings)
}

fn highest_id(ledger: &Ledger) -> i32 {
    ledger.ids.last_key_value().map_or(0, |(id, _)| *id)
}
