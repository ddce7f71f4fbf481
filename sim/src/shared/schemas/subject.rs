//! The history of one subject: the clients' writes and observations, and what these imply with certainty about
//! the subject's state.
//!
//! A request takes effect at some point between its start and its response. A request without a response may
//! take effect at any later time. A node may forward a registration to its leader twice, so a registration may
//! also take effect after its response.

use super::Complaint;
use super::model::{Level, Schema};

/// The start and end time of a request, on the logical clock of `SchemaHistory`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) began: u64,
    /// The time at which the request was acknowledged, or `None` if it has not been.
    pub(super) ended: Option<u64>,
}

impl Span {
    fn has_ended_before(self, moment: u64) -> bool {
        self.ended.is_some_and(|ended| ended < moment)
    }
}

/// Evidence that a subject version existed, and was not deleted, at some point between the start and end of a
/// request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sighting {
    pub(super) version: i32,
    pub(super) id: i32,
    pub(super) schema: Schema,
    pub(super) began: u64,
    pub(super) ended: u64,
}

/// A deletion request that was not rejected, and so has taken effect or may still do so.
#[derive(Clone, Debug)]
pub(super) struct Deletion {
    /// The version to delete, or `None` for the entire subject.
    pub(super) version: Option<i32>,
    pub(super) is_permanent: bool,
    pub(super) span: Span,
    /// The versions that the response reported as deleted.
    pub(super) deleted: Vec<i32>,
}

impl Deletion {
    fn covers(&self, version: i32) -> bool {
        self.version.is_none_or(|own| own == version)
    }
}

/// The registrations, deletions, compatibility level changes and observed versions of one subject.
#[derive(Debug, Default)]
pub(super) struct SubjectHistory {
    pub(super) sightings: Vec<Sighting>,
    pub(super) deletions: Vec<Deletion>,
    /// The compatibility level changes that were not rejected, each with the span of its request.
    pub(super) levels: Vec<(Level, Span)>,
    /// Each schema sent for registration in this subject, with the time at which it was first sent.
    pub(super) attempts: Vec<(Schema, u64)>,
    pub(super) is_importing: bool,
}

impl SubjectHistory {
    fn deletions_since(&self, moment: u64) -> impl Iterator<Item = &Deletion> {
        self.deletions.iter().filter(move |deletion| !deletion.span.has_ended_before(moment))
    }

    /// Whether a permanent deletion may have taken effect since `time`.
    pub(super) fn may_be_purged_since(&self, moment: u64) -> bool {
        self.deletions_since(moment).any(|deletion| deletion.is_permanent)
    }

    /// Whether the subject's last version may have been permanently deleted since `time`, which resets its
    /// version numbers and compatibility level.
    fn may_have_ended_since(&self, moment: u64) -> bool {
        self.may_be_purged_since(moment) && self.deletions.iter().any(|deletion| deletion.covers(1))
    }

    /// Returns the versions that a request must find if it started at `started_at` and ends now.
    pub(super) fn certain(&self, began: u64) -> impl Iterator<Item = &Sighting> {
        self.sightings.iter().filter(move |seen| {
            seen.ended < began
                && !self.deletions_since(seen.began).any(|deletion| deletion.covers(seen.version))
        })
    }

    /// Whether `version` must be absent for a request that started at `started_at` and ends now.
    pub(super) fn is_certainly_deleted(&self, version: i32, began: u64) -> bool {
        self.deletions.iter().any(|Deletion { deleted, span, .. }| {
            deleted.contains(&version)
                && span.has_ended_before(began)
                && !self.may_have_ended_since(span.began)
        })
    }

    /// Returns the compatibility levels that may have been in effect at some time between `from` and `to`.
    pub(super) fn levels_between(&self, from: u64, to: u64) -> Vec<Level> {
        let settled = || self.levels.iter().map(|(_, span)| *span).filter(|span| span.has_ended_before(from));
        let is_replaced = |span: Span| settled().any(|later| span.has_ended_before(later.began));
        let possible = self.levels.iter().filter(|(_, span)| span.began < to && !is_replaced(*span));
        let mut levels = Vec::from_iter(possible.map(|(level, _)| *level));
        if settled().next().is_none() || self.may_have_ended_since(0) {
            levels.push(Level::DEFAULT);
        }
        levels
    }

    /// Checks a new observation against the subject's history (O66 to O69), and records it unless it is
    /// redundant.
    pub(super) fn see(&mut self, new: Sighting) -> Result<(), Complaint> {
        let same_version = || self.sightings.iter().filter(|seen| seen.version == new.version);
        let is_rival =
            |seen: &&Sighting| seen.id != new.id && !self.may_have_ended_since(seen.began.min(new.began));
        if let Some(rival) = same_version().find(is_rival) {
            return Err((
                "O67",
                format!("version {} had id {}, and now has id {}", new.version, rival.id, new.id),
            ));
        }
        if self.is_certainly_deleted(new.version, new.began) {
            return Err((
                "O68",
                format!("version {} exists after its deletion was acknowledged", new.version),
            ));
        }
        if same_version().next().is_none() && !self.is_importing && !self.may_have_ended_since(0) {
            self.sightings.iter().try_for_each(|seen| match seen.version < new.version {
                true => self.check_fit(&new, seen),
                false => self.check_fit(seen, &new),
            })?;
        }
        let adds_nothing = self.certain(new.began).any(|seen| seen.version == new.version);
        if !adds_nothing {
            self.sightings.push(new);
        }
        Ok(())
    }

    /// O69: checks that some level that may have been in effect when `later` was registered either allows it
    /// after `earlier`, or does not check against `earlier`.
    fn check_fit(&self, later: &Sighting, earlier: &Sighting) -> Result<(), Complaint> {
        let may_have_hidden =
            |deletion: &Deletion| deletion.covers(earlier.version) && deletion.span.began < later.ended;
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
        let levels = self.levels_between(*first_sent, later.ended);
        let is_previous = earlier.version + 1 == later.version;
        let refuses = |level: &Level| {
            (level.is_transitive || is_previous) && !level.allows(later.schema, earlier.schema)
        };
        if levels.iter().all(refuses) {
            let names = Vec::from_iter(levels.iter().map(|level| level.name));
            return Err(("O69", format!("at level {names:?}, {later:?} is incompatible with {earlier:?}")));
        }
        Ok(())
    }
}
