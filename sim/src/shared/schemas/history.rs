//! The history of the schema registry clients' requests and responses, and the oracles that check each new
//! response against it.

use super::OracleFailure;
use super::call::{CallOutcome, RegistryCall, RegistryOperation, RegistryResponse, WorkloadSubject};
use super::model::ModelSchema;
use super::subject::{DeletionAttempt, RequestSpan, SubjectHistory, VersionObservation};
use highwater_core::sorted::SortedMap;
use serde_json::Value;

/// The number of writes after which the registry clients move to fresh subjects, so that writes with unknown
/// outcomes do not accumulate in one subject.
const WRITES_PER_GENERATION: u64 = 60;

/// The minimum number of acknowledged registrations before a run may end.
const REGISTRATIONS_MIN: u64 = 3;

/// The history of all schema registry calls in a run. Each response is checked against it for stable schema ids
/// (O66), unique version numbers (O67), visibility of acknowledged changes (O68) and compatibility (O69).
#[derive(Debug, Default)]
pub(crate) struct SchemaHistory {
    /// Whether fault injection has ended.
    pub(crate) have_faults_ended: bool,
    /// The number of acknowledged schema registrations.
    pub(crate) registrations: u64,
    /// The number of registry clients that have not finished.
    pub(super) active_clients: usize,
    /// A logical clock, which increments whenever a request starts or ends.
    clock: u64,
    write_count: u64,
    pub(super) subjects: SortedMap<WorkloadSubject, SubjectHistory>,
    /// The schemas that clients have sent, keyed by `schema_key`.
    sent: SortedMap<String, ModelSchema>,
    /// The schema and GUID observed for each schema id.
    pub(super) ids: SortedMap<i32, (ModelSchema, String)>,
    /// The verification reads that remain at the end of the run. `None` until the first of them is requested.
    final_reads: Option<Vec<RegistryOperation>>,
}

fn parse_number(value: &Value) -> Result<i32, OracleFailure> {
    let number = value.as_i64().and_then(|number| i32::try_from(number).ok());
    number.ok_or_else(|| ("O68", format!("the response has {value} instead of a number")))
}

/// Parses a JSON array of numbers, or a single number, from a registry response. Reports any other value as a
/// violation with the code O68.
fn parse_numbers(value: &Value) -> Result<Vec<i32>, OracleFailure> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().map(parse_number).collect()
}

/// Returns a key that uniquely identifies the schema in a request or response body: its text and its
/// references.
fn schema_key(body: &Value) -> String {
    format!("{} {}", body["schema"], body["references"])
}

impl SchemaHistory {
    /// Whether any registry client has sent a request in this run.
    #[cfg(madsim)]
    pub(crate) const fn is_used(&self) -> bool {
        self.clock > 0
    }

    /// L8: checks that all clients have finished, which requires that after the faults the registry accepts
    /// schemas and serves everything that it acknowledged.
    pub(crate) fn check_finished(&self) -> Result<(), OracleFailure> {
        if self.active_clients == 0 {
            return Ok(());
        }
        let (active_clients, registrations) = (self.active_clients, self.registrations);
        Err((
            "L8",
            format!(
                "{active_clients} clients of the registry still wait; the registry has acknowledged {registrations} schemas"
            ),
        ))
    }

    pub(super) const fn generation(&self) -> u64 {
        self.write_count / WRITES_PER_GENERATION
    }

    /// Whether the run is in its final phase: the faults have ended and enough registrations were acknowledged,
    /// so clients start no more random operations.
    pub(super) const fn is_finishing(&self) -> bool {
        self.have_faults_ended && self.registrations >= REGISTRATIONS_MIN
    }

    /// Returns the next of the final verification reads, which cover every subject and every schema id. Returns
    /// `None` when no read remains.
    pub(super) fn next_final_read(&mut self) -> Option<RegistryOperation> {
        let all = || {
            let subjects = self.subjects.keys().flat_map(|subject| {
                [
                    RegistryOperation::ListVersions(*subject),
                    RegistryOperation::ReadCompatibilityLevel(*subject),
                ]
            });
            subjects.chain(self.ids.keys().map(|id| RegistryOperation::ReadById(*id))).collect()
        };
        self.final_reads.get_or_insert_with(all).pop()
    }

    fn subject(&mut self, subject: WorkloadSubject) -> &mut SubjectHistory {
        self.subjects.entry(subject).or_default()
    }

    /// Records that a client sends `operation`, and returns the call to deliver.
    pub(super) fn record_request(&mut self, operation: RegistryOperation) -> RegistryCall {
        self.clock += 1;
        let started_at = self.clock;
        let span = RequestSpan::starting_at(started_at);
        match operation {
            RegistryOperation::Register(subject, schema)
            | RegistryOperation::Import { subject, schema, .. } => {
                self.sent.insert(schema_key(&schema.to_json()), schema);
                let attempts = &mut self.subject(subject).attempts;
                if attempts.iter().all(|(sent, _)| *sent != schema) {
                    attempts.push((schema, started_at));
                }
            }
            RegistryOperation::SetCompatibilityLevel(subject, level) => {
                self.subject(subject).levels.push((level, span));
            }
            RegistryOperation::Delete { subject, version, is_permanent } => {
                self.subject(subject).deletions.push(DeletionAttempt {
                    version,
                    is_permanent,
                    span,
                    deleted: Vec::new(),
                });
            }
            _ => return RegistryCall { operation, started_at },
        }
        self.write_count += 1;
        RegistryCall { operation, started_at }
    }

    /// Records the response to `call`, checks it against all earlier responses, and returns the call's outcome.
    /// `response` is `None` if the client gave up waiting.
    pub(super) fn record_response(
        &mut self,
        call: &RegistryCall,
        response: Option<&RegistryResponse>,
    ) -> Result<CallOutcome, OracleFailure> {
        self.clock += 1;
        let outcome = CallOutcome::from_response(response);
        let result = match &outcome {
            CallOutcome::Succeeded(body) => self.check_success(call, body),
            CallOutcome::Rejected(code) => {
                self.discard_write(call).and_then(|()| self.check_rejection(call, *code))
            }
            CallOutcome::NotAttempted => self.discard_write(call),
            CallOutcome::Unconfirmed => {
                let now = self.clock;
                if let Some(span) = self.span_mut(call) {
                    span.unconfirmed_at = Some(now);
                }
                Ok(())
            }
            CallOutcome::NoResponse => Ok(()),
        };
        result.map_err(|(oracle, message)| {
            (oracle, format!("{message}: {:?} got {response:?}", call.operation))
        })?;
        Ok(outcome)
    }

    /// Returns the span of `call` if it is a compatibility level change or a deletion.
    fn span_mut(&mut self, call: &RegistryCall) -> Option<&mut RequestSpan> {
        match call.operation {
            RegistryOperation::SetCompatibilityLevel(subject, _)
            | RegistryOperation::Delete { subject, .. } => self.subject(subject).span_mut(call.started_at),
            _ => None,
        }
    }

    /// Removes a compatibility level change or a deletion from the history, because its response denies any
    /// effect. Fails if another response has shown that effect (O68). Ignores other operations.
    fn discard_write(&mut self, call: &RegistryCall) -> Result<(), OracleFailure> {
        let has_taken_effect = self.span_mut(call).is_some_and(|span| span.ended_at.is_some());
        let started_at = call.started_at;
        match call.operation {
            RegistryOperation::SetCompatibilityLevel(subject, _) => {
                self.subject(subject).levels.retain(|(_, span)| span.started_at != started_at);
            }
            RegistryOperation::Delete { subject, .. } => {
                self.subject(subject).deletions.retain(|deletion| deletion.span.started_at != started_at);
            }
            _ => {}
        }
        ensure("O68", !has_taken_effect, "a read has shown the effect of a change that failed")
    }

    /// Records that a change that started at `started_at` is now committed to the registry's log.
    fn record_committed_write(&mut self, started_at: u64) {
        for history in self.subjects.values_mut() {
            history.end_unconfirmed_deletions(started_at, self.clock);
        }
    }

    /// O68: checks that the error code is valid for the operation, and that the rejection does not contradict
    /// an acknowledged version.
    fn check_rejection(
        &mut self,
        &RegistryCall { ref operation, started_at }: &RegistryCall,
        code: i64,
    ) -> Result<(), OracleFailure> {
        if !operation.is_valid_error(code) {
            return Err(("O68", "the registry has no reason for this rejection".to_owned()));
        }
        let missed = match *operation {
            RegistryOperation::Register(subject, schema) | RegistryOperation::LookUp(subject, schema) => {
                self.subject(subject).certainly_present(started_at).find(|observed| observed.schema == schema)
            }
            RegistryOperation::ReadVersion(subject, Some(version))
            | RegistryOperation::Delete { subject, version: Some(version), is_permanent: false } => {
                const REFERENCED: i64 = 42206;
                self.subject(subject)
                    .certainly_present(started_at)
                    .find(|observed| observed.version == version && code != REFERENCED)
            }
            RegistryOperation::ReadVersion(subject, None) | RegistryOperation::ListVersions(subject) => {
                self.subject(subject).certainly_present(started_at).next()
            }
            // A soft-deleted version must still be readable by id, so that records can be decoded.
            RegistryOperation::ReadById(id) | RegistryOperation::ReadByGuid(_, id) => {
                self.subjects.values().find_map(|history| {
                    let mut observations = history.observations.iter();
                    observations.find(|observed| {
                        observed.id == id
                            && observed.ended_at < started_at
                            && !history.may_be_purged_since(observed.started_at)
                    })
                })
            }
            _ => None,
        };
        if let Some(observed) = missed {
            return Err(("O68", format!("{observed:?} is not found")));
        }
        let now = self.clock;
        match *operation {
            RegistryOperation::ReadVersion(subject, Some(missing)) => {
                self.subject(subject).observe_absence(|version| version == missing, started_at, now);
            }
            RegistryOperation::ReadVersion(subject, None) | RegistryOperation::ListVersions(subject) => {
                self.subject(subject).observe_absence(|_| true, started_at, now);
            }
            _ => {}
        }
        Ok(())
    }

    fn check_success(
        &mut self,
        &RegistryCall { ref operation, started_at }: &RegistryCall,
        body: &Value,
    ) -> Result<(), OracleFailure> {
        let now = self.clock;
        match *operation {
            RegistryOperation::Register(subject, schema) | RegistryOperation::LookUp(subject, schema) => {
                self.registrations += u64::from(matches!(operation, RegistryOperation::Register(..)));
                let observed = self.observe_version(subject, body, started_at)?;
                ensure("O66", observed.schema == schema, "the response has a different schema")?;
                let history = self.subject(subject);
                let is_duplicate =
                    |known: &VersionObservation| known.schema == schema && known.version != observed.version;
                let has_duplicate =
                    !history.is_importing && history.certainly_present(started_at).any(is_duplicate);
                ensure("O68", !has_duplicate, "another version has this schema already")
            }
            RegistryOperation::Import { subject, schema, id, version } => {
                let observed = self.observe_version(subject, body, started_at)?;
                ensure(
                    "O66",
                    (observed.schema, observed.id, observed.version) == (schema, id, version),
                    "the import was changed",
                )
            }
            RegistryOperation::ReadVersion(subject, requested) => {
                let version = self.observe_version(subject, body, started_at)?.version;
                let is_correct = match requested {
                    Some(requested) => version == requested,
                    None => self
                        .subject(subject)
                        .certainly_present(started_at)
                        .all(|observed| observed.version <= version),
                };
                ensure("O68", is_correct, "the response has the wrong version")
            }
            RegistryOperation::ListVersions(subject) => {
                let (listed, history) = (parse_numbers(body)?, self.subject(subject));
                let has_all =
                    history.certainly_present(started_at).all(|observed| listed.contains(&observed.version));
                ensure("O68", has_all, "an acknowledged version is missing")?;
                let has_deleted =
                    listed.iter().any(|version| history.is_certainly_deleted(*version, started_at));
                history.observe_absence(|version| !listed.contains(&version), started_at, now);
                ensure("O68", !has_deleted, "a deleted version is listed")
            }
            RegistryOperation::ReadCompatibilityLevel(subject) => {
                let name = body["compatibilityLevel"].as_str().unwrap_or_default();
                self.subject(subject).observe_level(name, started_at, now)
            }
            RegistryOperation::ReadById(id) | RegistryOperation::ReadByGuid(_, id) => {
                self.observe_id(id, body).map(drop)
            }
            RegistryOperation::EnableImport(subject) => {
                self.subject(subject).is_importing = true;
                self.record_committed_write(started_at);
                Ok(())
            }
            RegistryOperation::SetCompatibilityLevel(subject, _) => {
                let span = self.subject(subject).span_mut(started_at);
                span.expect("the level change was recorded when it was sent").ended_at.get_or_insert(now);
                self.record_committed_write(started_at);
                Ok(())
            }
            RegistryOperation::Delete { subject, .. } => {
                self.record_committed_write(started_at);
                self.record_deletion(subject, parse_numbers(body)?, started_at)
            }
            RegistryOperation::Scripted(ref step) => {
                let is_expected = step.allows(&CallOutcome::Succeeded(body.clone()));
                ensure("O68", is_expected, "the response contradicts the client's own changes")
            }
        }
    }

    /// Records an acknowledged deletion of `versions`, and checks that no existing version references one of
    /// them (O68).
    fn record_deletion(
        &mut self,
        subject: WorkloadSubject,
        versions: Vec<i32>,
        started_at: u64,
    ) -> Result<(), OracleFailure> {
        let references_deleted = |observed: &VersionObservation| {
            observed
                .schema
                .part()
                .is_some_and(|(parts, version)| parts == subject && versions.contains(&version))
        };
        let is_referenced = self
            .subjects
            .values()
            .flat_map(|history| history.certainly_present(started_at))
            .any(references_deleted);
        let now = self.clock;
        let entry = self
            .subject(subject)
            .deletions
            .iter_mut()
            .find(|deletion| deletion.span.started_at == started_at);
        let entry = entry.expect("the deletion was recorded when it was sent");
        entry.span.ended_at = Some(now);
        entry.deleted = versions;
        ensure("O68", !is_referenced, "a referenced version was deleted")
    }

    /// Parses the subject version in a response body, checks its id, version number and compatibility against
    /// earlier responses, and records it.
    fn observe_version(
        &mut self,
        subject: WorkloadSubject,
        body: &Value,
        started_at: u64,
    ) -> Result<VersionObservation, OracleFailure> {
        let id = parse_number(&body["id"])?;
        let schema = self.observe_id(id, body)?;
        let observed = VersionObservation {
            version: parse_number(&body["version"])?,
            id,
            schema,
            started_at,
            ended_at: self.clock,
        };
        self.subject(subject).observe(observed)?;
        Ok(observed)
    }

    /// O66: checks that schema id `id` always has the same schema and GUID, and returns the schema.
    fn observe_id(&mut self, id: i32, body: &Value) -> Result<ModelSchema, OracleFailure> {
        let (Some(&schema), Some(guid)) = (self.sent.get(&schema_key(body)), body["guid"].as_str()) else {
            return Err(("O66", "no client registered this schema, or it has no GUID".to_owned()));
        };
        let known = self.ids.entry(id).or_insert_with(|| (schema, guid.to_owned()));
        if known.0 != schema || known.1 != guid {
            return Err(("O66", format!("id {id} previously identified {known:?}")));
        }
        Ok(schema)
    }
}

fn ensure(oracle: &'static str, condition: bool, message: &str) -> Result<(), OracleFailure> {
    if condition { Ok(()) } else { Err((oracle, message.to_owned())) }
}

#[cfg(test)]
mod tests;
