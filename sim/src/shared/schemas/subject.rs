//! The history of one subject: the clients' writes and observations, and what these imply with certainty about
//! the subject's state.
//!
//! A request takes effect at some point between its start and its response. A node may forward a registration
//! to its leader twice, so a registration may also take effect after its response.
//!
//! Any other change takes effect at most once. If its outcome is unknown, it therefore stays possible only until
//! a response shows its effect. If the leader itself reported the unknown outcome, the change also cannot follow
//! a write that a client sends after that report.

use super::OracleFailure;
use super::model::{ModelCompatibilityLevel, ModelSchema};

/// The start and end time of a request, on the logical clock of `SchemaHistory`.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestSpan {
    pub(super) started_at: u64,
    /// The time from which the request can no longer take effect, or `None` if it still can.
    pub(super) ended_at: Option<u64>,
    /// The time at which the leader reported that it did not see the request commit.
    pub(super) unconfirmed_at: Option<u64>,
}

impl RequestSpan {
    pub(super) const fn starting_at(started_at: u64) -> Self {
        Self { started_at, ended_at: None, unconfirmed_at: None }
    }

    /// Whether this request cannot follow, in the registry's log, a write that started at `time`.
    fn precedes_write_at(self, time: u64) -> bool {
        self.has_ended_before(time) || self.unconfirmed_at.is_some_and(|unconfirmed_at| unconfirmed_at < time)
    }

    fn has_ended_before(self, time: u64) -> bool {
        self.ended_at.is_some_and(|ended_at| ended_at < time)
    }
}

/// Evidence that a subject version existed, and was not deleted, at some point between the start and end of a
/// request.
#[derive(Clone, Copy, Debug)]
pub(super) struct VersionObservation {
    pub(super) version: i32,
    pub(super) id: i32,
    pub(super) schema: ModelSchema,
    pub(super) started_at: u64,
    pub(super) ended_at: u64,
}

/// A deletion request that was not rejected, and so has taken effect or may still do so.
#[derive(Clone, Debug)]
pub(super) struct DeletionAttempt {
    /// The version to delete, or `None` for the entire subject.
    pub(super) version: Option<i32>,
    pub(super) is_permanent: bool,
    pub(super) span: RequestSpan,
    /// The versions that the request is known to have deleted.
    pub(super) deleted: Vec<i32>,
}

impl DeletionAttempt {
    fn covers(&self, version: i32) -> bool {
        self.version.is_none_or(|target| target == version)
    }
}

/// A response that reported a subject's compatibility level.
#[derive(Clone, Copy, Debug)]
struct LevelObservation {
    level: ModelCompatibilityLevel,
    started_at: u64,
    ended_at: u64,
}

/// The registrations, deletions, compatibility level changes and observed versions of one subject.
#[derive(Debug, Default)]
pub(super) struct SubjectHistory {
    pub(super) observations: Vec<VersionObservation>,
    pub(super) deletions: Vec<DeletionAttempt>,
    /// The compatibility level changes that were not rejected, each with the span of its request.
    pub(super) levels: Vec<(ModelCompatibilityLevel, RequestSpan)>,
    level_observations: Vec<LevelObservation>,
    /// Each schema sent for registration in this subject, with the time at which it was first sent.
    pub(super) attempts: Vec<(ModelSchema, u64)>,
    pub(super) is_importing: bool,
}

impl SubjectHistory {
    fn deletions_since(&self, time: u64) -> impl Iterator<Item = &DeletionAttempt> {
        self.deletions.iter().filter(move |deletion| !deletion.span.has_ended_before(time))
    }

    /// Whether a permanent deletion may have taken effect since `time`.
    pub(super) fn may_be_purged_since(&self, time: u64) -> bool {
        self.deletions_since(time).any(|deletion| deletion.is_permanent)
    }

    /// Whether all versions of the subject may have been permanently deleted since `time`, which resets its
    /// version numbers and compatibility level. This requires a permanent deletion since `time`, and a
    /// deletion, at any time, that covers version 1.
    fn may_have_reset_since(&self, time: u64) -> bool {
        self.may_be_purged_since(time) && self.deletions.iter().any(|deletion| deletion.covers(1))
    }

    /// Returns the subject versions that a request must find if it started at `started_at` and ends now: those
    /// observed before that time that no deletion may have removed since.
    pub(super) fn certainly_present(&self, started_at: u64) -> impl Iterator<Item = &VersionObservation> {
        self.observations.iter().filter(move |observed| {
            observed.ended_at < started_at
                && !self
                    .deletions_since(observed.started_at)
                    .any(|deletion| deletion.covers(observed.version))
        })
    }

    /// Whether a request that started at `started_at` and ends now must not find the subject's `version`. This
    /// holds if the version's deletion was acknowledged before the request started, and no permanent deletion
    /// of the whole subject can have freed the number for reuse.
    pub(super) fn is_certainly_deleted(&self, version: i32, started_at: u64) -> bool {
        self.deletions.iter().any(|DeletionAttempt { deleted, span, .. }| {
            deleted.contains(&version)
                && span.has_ended_before(started_at)
                && !self.may_have_reset_since(span.started_at)
        })
    }

    /// Returns the compatibility levels that may have been in effect at some time between `from` and `to`.
    pub(super) fn levels_between(&self, from: u64, to: u64) -> Vec<ModelCompatibilityLevel> {
        let possible = self
            .levels
            .iter()
            .filter(|(level, span)| span.started_at < to && !self.is_replaced(*level, *span, from));
        let mut levels = Vec::from_iter(possible.map(|(level, _)| *level));
        let is_level_set = self.levels.iter().any(|(_, span)| span.has_ended_before(from));
        if !is_level_set || self.may_have_reset_since(0) {
            levels.push(ModelCompatibilityLevel::DEFAULT);
        }
        levels
    }

    /// Whether the change to `level` during `span` is known to be overwritten at `time`, by a later change or
    /// because a later read returned another level.
    fn is_replaced(&self, level: ModelCompatibilityLevel, span: RequestSpan, time: u64) -> bool {
        let mut changes = self.levels.iter().map(|(_, later)| later);
        changes.any(|later| later.has_ended_before(time) && span.precedes_write_at(later.started_at))
            || self.level_observations.iter().any(|read| {
                read.level != level && read.ended_at < time && span.has_ended_before(read.started_at)
            })
    }

    /// O68: checks that the level `name`, which a read between `started_at` and `now` returned, may have been in
    /// effect. If only one change can have set the level, that change has taken effect.
    pub(super) fn observe_level(
        &mut self,
        name: &str,
        started_at: u64,
        now: u64,
    ) -> Result<(), OracleFailure> {
        let mut candidates = self.levels_between(started_at, now);
        candidates.retain(|level| level.name == name);
        let Some(&level) = candidates.first() else {
            return Err(("O68", "this is not the level that was acknowledged or read last".to_owned()));
        };
        let pending = self.levels.iter().position(|(requested, span)| {
            *requested == level && span.ended_at.is_none() && !self.is_replaced(level, *span, started_at)
        });
        if let (Some(index), [_]) = (pending, &candidates[..]) {
            self.levels[index].1.ended_at = Some(now);
        }
        self.level_observations.push(LevelObservation { level, started_at, ended_at: now });
        Ok(())
    }

    /// Records that a read between `started_at` and `now` found none of the versions for which `is_missing` holds.
    /// If only one deletion can have removed such a version, that deletion has taken effect.
    pub(super) fn observe_absence(&mut self, is_missing: impl Fn(i32) -> bool, started_at: u64, now: u64) {
        let missing =
            self.observations.iter().filter(|seen| seen.ended_at < started_at && is_missing(seen.version));
        for seen in missing {
            let mut candidates = self.deletions.iter_mut().filter(|deletion| {
                !deletion.is_permanent
                    && deletion.covers(seen.version)
                    && !deletion.span.has_ended_before(seen.started_at)
            });
            if let (Some(deletion), None) = (candidates.next(), candidates.next())
                && deletion.span.ended_at.is_none()
            {
                deletion.span.ended_at = Some(now);
                deletion.deleted.push(seen.version);
            }
        }
    }

    /// Ends the unconfirmed deletions that cannot follow a write that started at `started_at` and is acknowledged
    /// `now`. They are either committed or truncated.
    pub(super) fn end_unconfirmed_deletions(&mut self, started_at: u64, now: u64) {
        for DeletionAttempt { span, .. } in &mut self.deletions {
            if span.precedes_write_at(started_at) {
                span.ended_at.get_or_insert(now);
            }
        }
    }

    /// Returns the span of the level change or deletion that started at `started_at`.
    pub(super) fn span_mut(&mut self, started_at: u64) -> Option<&mut RequestSpan> {
        let deletions = self.deletions.iter_mut().map(|deletion| &mut deletion.span);
        self.levels
            .iter_mut()
            .map(|(_, span)| span)
            .chain(deletions)
            .find(|span| span.started_at == started_at)
    }

    /// Checks a subject version from a registry response against the subject's history, and records it unless
    /// it is already known to exist. The version number must keep its schema id (O67), and must not have been
    /// deleted (O68).
    ///
    /// A version number seen for the first time is also compared with the other known versions: the later
    /// schema must be compatible (O69), and a client must have sent it (O66). This comparison is skipped if the
    /// subject is in import mode, or may have been permanently deleted as a whole.
    pub(super) fn observe(&mut self, new: VersionObservation) -> Result<(), OracleFailure> {
        let same_version = || self.observations.iter().filter(|observed| observed.version == new.version);
        let is_conflicting = |observed: &&VersionObservation| {
            observed.id != new.id && !self.may_have_reset_since(observed.started_at.min(new.started_at))
        };
        if let Some(conflict) = same_version().find(is_conflicting) {
            return Err((
                "O67",
                format!("version {} had id {}, and now has id {}", new.version, conflict.id, new.id),
            ));
        }
        if self.is_certainly_deleted(new.version, new.started_at) {
            return Err((
                "O68",
                format!("version {} exists after its deletion was acknowledged", new.version),
            ));
        }
        if same_version().next().is_none() && !self.is_importing && !self.may_have_reset_since(0) {
            self.observations.iter().try_for_each(|observed| match observed.version < new.version {
                true => self.check_compatibility(&new, observed),
                false => self.check_compatibility(observed, &new),
            })?;
        }
        let is_redundant =
            self.certainly_present(new.started_at).any(|observed| observed.version == new.version);
        if !is_redundant {
            self.observations.push(new);
        }
        Ok(())
    }

    /// O69: checks that at least one compatibility level that may have been in effect when version `later` was
    /// registered allows its schema after version `earlier`, or does not compare the two. Passes if `earlier`
    /// may have been deleted by then.
    fn check_compatibility(
        &self,
        later: &VersionObservation,
        earlier: &VersionObservation,
    ) -> Result<(), OracleFailure> {
        let may_have_hidden = |deletion: &DeletionAttempt| {
            deletion.covers(earlier.version) && deletion.span.started_at < later.ended_at
        };
        if self.deletions.iter().any(may_have_hidden) {
            return Ok(());
        }
        let attempt = self.attempts.iter().find(|(schema, _)| *schema == later.schema);
        let Some((_, first_sent)) = attempt else {
            return Err((
                "O66",
                format!("version {} has a schema that no client sent to this subject", later.version),
            ));
        };
        let levels = self.levels_between(*first_sent, later.ended_at);
        let is_previous = earlier.version + 1 == later.version;
        let rejects = |level: &ModelCompatibilityLevel| {
            (level.is_transitive || is_previous) && !level.allows(later.schema, earlier.schema)
        };
        if levels.iter().all(rejects) {
            let names = Vec::from_iter(levels.iter().map(|level| level.name));
            return Err(("O69", format!("at level {names:?}, {later:?} is incompatible with {earlier:?}")));
        }
        Ok(())
    }
}
