//! A simulated schema registry client, which chooses random reads or writes, or follows a script.

use super::call::{
    CallOutcome, RegistryCall, RegistryOperation, RegistryResponse, SubjectPurpose, WorkloadSubject,
};
use super::context_script::ContextScript;
use super::model::{ModelCompatibilityLevel, ModelSchema};
use super::subject::VersionObservation;
use super::{OracleFailure, SchemaHistory};
use crate::shared::rng::Rng;

/// The probability, in permille, that a run that allows schema registry clients actually has them.
const RUNS_PERMILLE: u32 = 600;

const WRITERS: usize = 3;
const READERS: usize = 2;

/// All writers send their random writes just after multiples of this interval, so that the requests overlap.
/// Follow-up requests and the requests at the end of the run do not wait for it.
const WRITE_INTERVAL_MS: u64 = 200;

/// The generation that is reserved for the final subject. After fault injection ends, each writing client
/// registers one last version under this previously unused subject.
const LAST_GENERATION: u64 = u64::MAX;

/// The longest pause of the scripted client between two contexts, in milliseconds.
const SCRIPT_PAUSE_MS: u64 = 3000;

/// The requests that a registry client sends.
#[derive(Debug)]
enum ActorRole {
    Writer,
    Reader,
    /// The client configures contexts of its own.
    Scripted(ContextScript),
}

/// A simulated schema registry client. It has at most one request in flight.
#[derive(Debug)]
pub(crate) struct RegistryActor {
    rng: Rng,
    role: ActorRole,
    /// The operation to send next instead of a random one: a follow-up to the last operation, or a retry.
    follow_up: Option<RegistryOperation>,
    /// Whether the client is in the run's final phase, after fault injection, in which it retries each request
    /// until the registry accepts or rejects it.
    is_finishing: bool,
}

impl RegistryActor {
    /// Creates the registry clients of a run. Some runs randomly have none.
    pub(crate) fn create_all(rng: &mut Rng, history: &mut SchemaHistory) -> Vec<Self> {
        if !rng.happens(RUNS_PERMILLE) {
            return Vec::new();
        }
        let writers = (0..WRITERS).map(|_| ActorRole::Writer);
        let readers = (0..READERS).map(|_| ActorRole::Reader);
        let roles = writers.chain(readers).chain([ActorRole::Scripted(ContextScript::default())]);
        let actors = Vec::from_iter(roles.map(|role| Self {
            rng: rng.fork(),
            role,
            follow_up: None,
            is_finishing: false,
        }));
        history.active_clients = actors.len();
        actors
    }

    /// Returns the client's next request. `None` means that the client has finished, and this method must not
    /// be called again.
    pub(crate) fn next_call(&mut self, history: &mut SchemaHistory) -> Option<RegistryCall> {
        if history.is_finishing() && !self.is_finishing {
            self.is_finishing = true;
            let subject = WorkloadSubject { generation: LAST_GENERATION, purpose: SubjectPurpose::Parts };
            let schema = ModelSchema::Part(self.rng.below(1 << 20));
            let is_writer = matches!(self.role, ActorRole::Writer);
            self.follow_up = is_writer.then_some(RegistryOperation::Register(subject, schema));
        }
        let operation = match self.follow_up.take() {
            Some(operation) => Some(operation),
            None if self.is_finishing => history.next_final_read(),
            None => Some(match &mut self.role {
                ActorRole::Writer => self.random_write(history),
                ActorRole::Reader => self.random_read(history),
                ActorRole::Scripted(script) => RegistryOperation::Scripted(Box::new(script.current_step())),
            }),
        };
        if operation.is_none() {
            history.active_clients -= 1;
        }
        Some(history.record_request(operation?))
    }

    /// Checks the response to `call` (`None` if no response will arrive) against `history`, and chooses a
    /// follow-up or retry. Returns whether the registry's leader accepted or rejected the call; `false` means
    /// that no leader attempted the call or that its outcome is unknown.
    pub(crate) fn handle_response(
        &mut self,
        history: &mut SchemaHistory,
        call: RegistryCall,
        response: Option<&RegistryResponse>,
    ) -> Result<bool, OracleFailure> {
        let outcome = history.record_response(&call, response)?;
        if let ActorRole::Scripted(script) = &mut self.role {
            script.advance(&outcome);
        }
        let has_definite_outcome = matches!(outcome, CallOutcome::Succeeded(_) | CallOutcome::Rejected(_));
        let should_follow_up =
            matches!(outcome, CallOutcome::Succeeded(_)) && !self.is_finishing && self.rng.happens(600);
        self.follow_up = match call.operation {
            operation if self.is_finishing && !has_definite_outcome => Some(operation),
            RegistryOperation::Delete { subject, version, is_permanent: false } if should_follow_up => {
                Some(RegistryOperation::Delete { subject, version, is_permanent: true })
            }
            RegistryOperation::Register(subject, schema) if should_follow_up => {
                Some(RegistryOperation::LookUp(subject, schema))
            }
            _ => None,
        };
        Ok(has_definite_outcome)
    }

    /// Returns the delay before the client's next request, in milliseconds.
    pub(crate) fn delay_ms(&mut self, now_ms: u64) -> u64 {
        match &self.role {
            _ if self.is_finishing => self.rng.within(5, 30),
            _ if self.follow_up.is_some() => 1,
            ActorRole::Writer => WRITE_INTERVAL_MS - now_ms % WRITE_INTERVAL_MS + self.rng.below(3),
            ActorRole::Reader => self.rng.within(20, 200),
            ActorRole::Scripted(script) if script.is_between_contexts() => {
                self.rng.within(100, SCRIPT_PAUSE_MS)
            }
            ActorRole::Scripted(_) => self.rng.within(5, 40),
        }
    }

    fn random_write(&mut self, history: &SchemaHistory) -> RegistryOperation {
        let subject_for = |purpose| WorkloadSubject { generation: history.generation(), purpose };
        let order_subject = subject_for(*self.rng.pick(&[
            SubjectPurpose::Lasting,
            SubjectPurpose::Lasting,
            SubjectPurpose::Passing,
        ]));
        let part_subject = subject_for(SubjectPurpose::Parts);
        match self.rng.below(20) {
            0 => RegistryOperation::SetCompatibilityLevel(
                order_subject,
                *self.rng.pick(&ModelCompatibilityLevel::ALL),
            ),
            1 => RegistryOperation::Delete {
                subject: subject_for(SubjectPurpose::Passing),
                version: None,
                is_permanent: self.rng.happens(200),
            },
            2 | 3 => self.random_deletion(history, order_subject),
            4 => self.random_deletion(history, part_subject),
            5 | 6 => RegistryOperation::Register(part_subject, ModelSchema::Part(self.rng.below(4))),
            7 | 8 => self.random_import(history, subject_for(SubjectPurpose::Imported)),
            // Register a schema that the subject has or once had.
            9 if let Some(observed) = self.random_observation(history, order_subject) => {
                RegistryOperation::Register(order_subject, observed.schema)
            }
            _ => {
                let part =
                    if self.rng.happens(250) { self.random_observation(history, part_subject) } else { None };
                RegistryOperation::Register(
                    order_subject,
                    ModelSchema::random_order(
                        &mut self.rng,
                        part.map(|observed| (part_subject, observed.version)),
                    ),
                )
            }
        }
    }

    /// Returns a request to delete one version of `subject`. It usually targets the highest version, whose
    /// number a faulty registry could easily reuse.
    fn random_deletion(&mut self, history: &SchemaHistory, subject: WorkloadSubject) -> RegistryOperation {
        let lowest = if subject.purpose == SubjectPurpose::Lasting { 2 } else { 1 };
        let highest =
            observations(history, subject).iter().map(|observed| observed.version).fold(lowest, i32::max);
        let version = if self.rng.happens(600) { highest } else { self.random_number(lowest, highest) };
        RegistryOperation::Delete { subject, version: Some(version), is_permanent: self.rng.happens(200) }
    }

    /// Returns a request to import a schema under an id that is already in use or that other clients are about
    /// to receive, to provoke id collisions. If `subject` is not in import mode yet, returns the request that
    /// enables the mode.
    fn random_import(&mut self, history: &SchemaHistory, subject: WorkloadSubject) -> RegistryOperation {
        if !history.subjects.get(&subject).is_some_and(|subject_history| subject_history.is_importing) {
            return RegistryOperation::EnableImport(subject);
        }
        let highest = highest_id(history);
        let id = self.random_number(1.max(highest - 4), highest + 4);
        let schema = match history.ids.get(&id) {
            Some((known, _)) if known.part().is_none() && self.rng.happens(300) => *known,
            _ => ModelSchema::random_order(&mut self.rng, None),
        };
        RegistryOperation::Import { subject, schema, id, version: self.random_number(1, 6) }
    }

    fn random_read(&mut self, history: &SchemaHistory) -> RegistryOperation {
        let newest = history.generation();
        let generation = if self.rng.happens(800) { newest } else { self.rng.within(0, newest) };
        let purposes = [
            SubjectPurpose::Lasting,
            SubjectPurpose::Lasting,
            SubjectPurpose::Passing,
            SubjectPurpose::Parts,
            SubjectPurpose::Imported,
        ];
        let subject = WorkloadSubject { generation, purpose: *self.rng.pick(&purposes) };
        match (self.rng.below(10), self.random_observation(history, subject)) {
            (0, Some(observed)) => {
                RegistryOperation::ReadByGuid(history.ids[&observed.id].1.clone(), observed.id)
            }
            (1, Some(observed)) => RegistryOperation::ReadById(observed.id),
            (2, Some(observed)) => RegistryOperation::ReadVersion(subject, Some(observed.version)),
            (3, Some(observed)) => RegistryOperation::LookUp(subject, observed.schema),
            (4, _) => RegistryOperation::ReadById(self.random_number(1, highest_id(history) + 1)),
            (5, _) => RegistryOperation::ReadCompatibilityLevel(subject),
            (6 | 7, _) => RegistryOperation::ListVersions(subject),
            _ => RegistryOperation::ReadVersion(subject, None),
        }
    }

    fn random_observation(
        &mut self,
        history: &SchemaHistory,
        subject: WorkloadSubject,
    ) -> Option<VersionObservation> {
        let candidates = observations(history, subject);
        (!candidates.is_empty()).then(|| *self.rng.pick(candidates))
    }

    fn random_number(&mut self, from: i32, to: i32) -> i32 {
        self.rng.within(from as u64, to as u64) as i32
    }
}

fn observations(history: &SchemaHistory, subject: WorkloadSubject) -> &[VersionObservation] {
    history.subjects.get(&subject).map_or(&[], |subject_history| &subject_history.observations)
}

fn highest_id(history: &SchemaHistory) -> i32 {
    history.ids.last_key_value().map_or(0, |(id, _)| *id)
}
