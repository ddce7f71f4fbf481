//! The history of the schema registry clients' requests and responses, and the oracles that check each new
//! response against it.

use super::Complaint;
use super::call::{Answer, Ask, Call, Outcome, Subject};
use super::model::Schema;
use super::subject::{Deletion, Sighting, Span, SubjectHistory};
use highwater_core::sorted::SortedMap;
use serde_json::Value;

/// The number of writes after which clients move to a new generation of subjects.
const CHANGES_PER_GENERATION: u64 = 60;

/// The minimum number of acknowledged registrations before a run may end.
const REGISTRATIONS_MIN: u64 = 3;

/// The history of all schema registry calls in a run, against which the oracles O66 to O69 check each response.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// Whether fault injection has ended.
    pub(crate) is_calm: bool,
    /// The number of acknowledged schema registrations.
    pub(crate) registrations: u64,
    /// The number of registry clients that have not finished.
    pub(super) working: usize,
    /// A logical clock, which increments whenever a request starts or ends.
    clock: u64,
    changes: u64,
    pub(super) subjects: SortedMap<Subject, SubjectHistory>,
    /// The schemas that clients have sent, keyed by `schema_key`.
    sent: SortedMap<String, Schema>,
    /// The schema and GUID observed for each schema id.
    pub(super) ids: SortedMap<i32, (Schema, String)>,
    /// The verification reads that remain at the end of the run. `None` until the first of them is requested.
    last_reads: Option<Vec<Ask>>,
}

fn number(value: &Value) -> Result<i32, Complaint> {
    let number = value.as_i64().and_then(|number| i32::try_from(number).ok());
    number.ok_or_else(|| ("O68", format!("the response has {value} instead of a number")))
}

/// Parses a JSON array of numbers, or a single number. Any other value violates O68.
fn numbers(value: &Value) -> Result<Vec<i32>, Complaint> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().map(number).collect()
}

/// Returns a key that uniquely identifies the schema in a request or response body: its text and its
/// references.
fn identity(body: &Value) -> String {
    format!("{} {}", body["schema"], body["references"])
}

impl Ledger {
    /// Whether any registry client has sent a request in this run.
    #[cfg(madsim)]
    pub(crate) const fn is_used(&self) -> bool {
        self.clock > 0
    }

    /// L8: checks that all clients have finished, which requires that after the faults the registry accepts
    /// schemas and serves everything that it acknowledged.
    pub(crate) fn is_settled(&self) -> Result<(), Complaint> {
        if self.working == 0 {
            return Ok(());
        }
        let (working, registrations) = (self.working, self.registrations);
        Err((
            "L8",
            format!(
                "{working} clients of the registry still wait; the registry has acknowledged {registrations} schemas"
            ),
        ))
    }

    pub(super) const fn generation(&self) -> u64 {
        self.changes / CHANGES_PER_GENERATION
    }

    /// Whether the run is in its final phase: the faults have ended and enough registrations were acknowledged,
    /// so clients start no more random operations.
    pub(super) const fn is_ending(&self) -> bool {
        self.is_calm && self.registrations >= REGISTRATIONS_MIN
    }

    /// Returns the next of the final verification reads, which cover every subject and every schema id. Returns
    /// `None` when no read remains.
    pub(super) fn last_read(&mut self) -> Option<Ask> {
        let all = || {
            let subjects =
                self.subjects.keys().flat_map(|subject| [Ask::Versions(*subject), Ask::Level(*subject)]);
            subjects.chain(self.ids.keys().map(|id| Ask::ById(*id))).collect()
        };
        self.last_reads.get_or_insert_with(all).pop()
    }

    fn subject(&mut self, subject: Subject) -> &mut SubjectHistory {
        self.subjects.entry(subject).or_default()
    }

    /// Records that a client sends `operation`, and returns the call to deliver.
    pub(super) fn begin(&mut self, ask: Ask) -> Call {
        self.clock += 1;
        let began = self.clock;
        let span = Span { began, ended: None };
        match ask {
            Ask::Register(subject, schema) | Ask::Import { subject, schema, .. } => {
                self.sent.insert(identity(&schema.to_json()), schema);
                let attempts = &mut self.subject(subject).attempts;
                if attempts.iter().all(|(sent, _)| *sent != schema) {
                    attempts.push((schema, began));
                }
            }
            Ask::SetLevel(subject, level) => self.subject(subject).levels.push((level, span)),
            Ask::Delete { subject, version, is_permanent } => {
                self.subject(subject).deletions.push(Deletion {
                    version,
                    is_permanent,
                    span,
                    deleted: Vec::new(),
                });
            }
            _ => return Call { ask, began },
        }
        self.changes += 1;
        Call { ask, began }
    }

    /// Records and checks the response to `call`. `response` is `None` if the client gave up waiting.
    pub(super) fn end(&mut self, call: &Call, answer: Option<&Answer>) -> Result<Outcome, Complaint> {
        self.clock += 1;
        let outcome = Outcome::of(answer);
        let verdict = match &outcome {
            Outcome::Done(body) => self.done(call, body),
            Outcome::Refused(code) => {
                self.forget(call);
                self.refused(call, *code)
            }
            Outcome::Untried => {
                self.forget(call);
                Ok(())
            }
            Outcome::Unknown => Ok(()),
        };
        verdict.map_err(|(oracle, what)| (oracle, format!("{what}: {:?} got {answer:?}", call.ask)))?;
        Ok(outcome)
    }

    /// Removes a level change or deletion from the history, because it is known to have had no effect.
    fn forget(&mut self, &Call { ref ask, began }: &Call) {
        match *ask {
            Ask::SetLevel(subject, _) => self.subject(subject).levels.retain(|(_, span)| span.began != began),
            Ask::Delete { subject, .. } => {
                self.subject(subject).deletions.retain(|deletion| deletion.span.began != began);
            }
            _ => {}
        }
    }

    /// O68: checks that the error code is valid for the operation, and that the rejection does not contradict
    /// an acknowledged version.
    fn refused(&mut self, &Call { ref ask, began }: &Call, code: i64) -> Result<(), Complaint> {
        if !ask.may_get(code) {
            return Err(("O68", "the registry has no reason for this rejection".to_owned()));
        }
        let missed = match *ask {
            Ask::Register(subject, schema) | Ask::LookUp(subject, schema) => {
                self.subject(subject).certain(began).find(|seen| seen.schema == schema)
            }
            Ask::Version(subject, Some(version))
            | Ask::Delete { subject, version: Some(version), is_permanent: false } => {
                const REFERENCED: i64 = 42206;
                self.subject(subject)
                    .certain(began)
                    .find(|seen| seen.version == version && code != REFERENCED)
            }
            Ask::Version(subject, None) | Ask::Versions(subject) => {
                self.subject(subject).certain(began).next()
            }
            // A soft-deleted version must still be readable by id, so that records can be decoded.
            Ask::ById(id) | Ask::ByGuid(_, id) => self.subjects.values().find_map(|history| {
                let mut sightings = history.sightings.iter();
                sightings.find(|seen| {
                    seen.id == id && seen.ended < began && !history.may_be_purged_since(seen.began)
                })
            }),
            _ => None,
        };
        missed.map_or(Ok(()), |seen| Err(("O68", format!("{seen:?} is not found"))))
    }

    fn done(&mut self, &Call { ref ask, began }: &Call, body: &Value) -> Result<(), Complaint> {
        let now = self.clock;
        match *ask {
            Ask::Register(subject, schema) | Ask::LookUp(subject, schema) => {
                self.registrations += u64::from(matches!(ask, Ask::Register(..)));
                let seen = self.see(subject, body, began)?;
                demand("O66", seen.schema == schema, "the response has a different schema")?;
                let history = self.subject(subject);
                let is_twin = |known: &Sighting| known.schema == schema && known.version != seen.version;
                let has_twin = !history.is_importing && history.certain(began).any(is_twin);
                demand("O68", !has_twin, "another version has this schema already")
            }
            Ask::Import { subject, schema, id, version } => {
                let seen = self.see(subject, body, began)?;
                demand(
                    "O66",
                    (seen.schema, seen.id, seen.version) == (schema, id, version),
                    "the import was changed",
                )
            }
            Ask::Version(subject, wanted) => {
                let version = self.see(subject, body, began)?.version;
                let is_right = match wanted {
                    Some(wanted) => version == wanted,
                    None => self.subject(subject).certain(began).all(|seen| seen.version <= version),
                };
                demand("O68", is_right, "the response has the wrong version")
            }
            Ask::Versions(subject) => {
                let (listed, history) = (numbers(body)?, self.subject(subject));
                let has_all = history.certain(began).all(|seen| listed.contains(&seen.version));
                demand("O68", has_all, "an acknowledged version is missing")?;
                let has_deleted = listed.iter().any(|version| history.is_certainly_deleted(*version, began));
                demand("O68", !has_deleted, "a deleted version is listed")
            }
            Ask::Level(subject) => {
                let levels = self.subject(subject).levels_between(began, now);
                let is_known = levels.iter().any(|level| body["compatibilityLevel"] == level.name);
                demand("O68", is_known, "this is not the level that was acknowledged last")
            }
            Ask::ById(id) | Ask::ByGuid(_, id) => self.see_id(id, body).map(drop),
            Ask::BeginImport(subject) => {
                self.subject(subject).is_importing = true;
                Ok(())
            }
            Ask::SetLevel(subject, _) => {
                let own = self.subject(subject).levels.iter_mut().find(|(_, span)| span.began == began);
                own.expect("the level change was recorded when it was sent").1.ended = Some(now);
                Ok(())
            }
            Ask::Delete { subject, .. } => self.deleted(subject, numbers(body)?, began),
        }
    }

    /// Records an acknowledged deletion of `versions`, and checks that no existing version references one of
    /// them (O68).
    fn deleted(&mut self, subject: Subject, versions: Vec<i32>, began: u64) -> Result<(), Complaint> {
        let loses_part = |seen: &Sighting| {
            seen.schema.part().is_some_and(|(parts, version)| parts == subject && versions.contains(&version))
        };
        let is_referenced = self.subjects.values().flat_map(|history| history.certain(began)).any(loses_part);
        let now = self.clock;
        let own = self.subject(subject).deletions.iter_mut().find(|deletion| deletion.span.began == began);
        let own = own.expect("the deletion was recorded when it was sent");
        own.span.ended = Some(now);
        own.deleted = versions;
        demand("O68", !is_referenced, "a referenced version was deleted")
    }

    /// Checks and records the subject version that a response body contains.
    fn see(&mut self, subject: Subject, body: &Value, began: u64) -> Result<Sighting, Complaint> {
        let id = number(&body["id"])?;
        let schema = self.see_id(id, body)?;
        let seen = Sighting { version: number(&body["version"])?, id, schema, began, ended: self.clock };
        self.subject(subject).see(seen)?;
        Ok(seen)
    }

    /// O66: checks that schema id `id` always has the same schema and GUID, and returns the schema.
    fn see_id(&mut self, id: i32, body: &Value) -> Result<Schema, Complaint> {
        let (Some(&schema), Some(guid)) = (self.sent.get(&identity(body)), body["guid"].as_str()) else {
            return Err(("O66", "no client registered this schema, or it has no GUID".to_owned()));
        };
        let known = self.ids.entry(id).or_insert_with(|| (schema, guid.to_owned()));
        if known.0 != schema || known.1 != guid {
            return Err(("O66", format!("id {id} previously identified {known:?}")));
        }
        Ok(schema)
    }
}

fn demand(oracle: &'static str, holds: bool, otherwise: &str) -> Result<(), Complaint> {
    if holds { Ok(()) } else { Err((oracle, otherwise.to_owned())) }
}
