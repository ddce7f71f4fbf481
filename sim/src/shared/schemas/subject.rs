//! What clients have done to one subject and seen of it, and what follows from that for certain.
//!
//! A request acts at some moment between its start and its answer. One without an answer may act at any later time. A node may send
//! a registration to its leader twice, so that one may act after its answer, too.

use super::Complaint;
use super::model::{Level, Schema};

/// When a request began and ended, on the ledger's clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub(super) began: u64,
    /// `None` until the request is acknowledged.
    pub(super) ended: Option<u64>,
}

impl Span {
    fn has_ended_before(self, moment: u64) -> bool {
        self.ended.is_some_and(|ended| ended < moment)
    }
}

/// At some moment of a request, this version was there and not deleted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sighting {
    pub(super) version: i32,
    pub(super) id: i32,
    pub(super) schema: Schema,
    pub(super) began: u64,
    pub(super) ended: u64,
}

/// A deletion that was not refused.
#[derive(Clone, Debug)]
pub(super) struct Deletion {
    /// `None` for the whole subject.
    pub(super) version: Option<i32>,
    pub(super) is_permanent: bool,
    pub(super) span: Span,
    /// The versions that its answer has named.
    pub(super) deleted: Vec<i32>,
}

impl Deletion {
    fn covers(&self, version: i32) -> bool {
        self.version.is_none_or(|own| own == version)
    }
}

#[derive(Debug, Default)]
pub(super) struct SubjectHistory {
    pub(super) sightings: Vec<Sighting>,
    pub(super) deletions: Vec<Deletion>,
    /// The changes of the level that were not refused.
    pub(super) levels: Vec<(Level, Span)>,
    /// When each schema was first sent for registration.
    pub(super) attempts: Vec<(Schema, u64)>,
    pub(super) is_importing: bool,
}

impl SubjectHistory {
    fn deletions_since(&self, moment: u64) -> impl Iterator<Item = &Deletion> {
        self.deletions.iter().filter(move |deletion| !deletion.span.has_ended_before(moment))
    }

    /// Whether a permanent deletion may have acted since this moment.
    pub(super) fn may_be_purged_since(&self, moment: u64) -> bool {
        self.deletions_since(moment).any(|deletion| deletion.is_permanent)
    }

    /// Whether its last version may have gone for good since this moment. Then numbers and level begin anew.
    fn may_have_ended_since(&self, moment: u64) -> bool {
        self.may_be_purged_since(moment) && self.deletions.iter().any(|deletion| deletion.covers(1))
    }

    /// The versions that a request must find which began at this moment and ends now.
    pub(super) fn certain(&self, began: u64) -> impl Iterator<Item = &Sighting> {
        self.sightings.iter().filter(move |seen| {
            seen.ended < began
                && !self.deletions_since(seen.began).any(|deletion| deletion.covers(seen.version))
        })
    }

    /// Whether a request must miss this version, if it began at this moment and ends now.
    pub(super) fn is_certainly_deleted(&self, version: i32, began: u64) -> bool {
        self.deletions.iter().any(|Deletion { deleted, span, .. }| {
            deleted.contains(&version)
                && span.has_ended_before(began)
                && !self.may_have_ended_since(span.began)
        })
    }

    /// The levels that may have held at some moment between these two.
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

    /// Holds a sighting against the earlier ones, and keeps it.
    pub(super) fn see(&mut self, new: Sighting) -> Result<(), Complaint> {
        let same_version = || self.sightings.iter().filter(|seen| seen.version == new.version);
        let is_rival =
            |seen: &&Sighting| seen.id != new.id && !self.may_have_ended_since(seen.began.min(new.began));
        if let Some(rival) = same_version().find(is_rival) {
            return Err((
                "O67",
                format!("version {} has had id {}, and has id {}", new.version, rival.id, new.id),
            ));
        }
        if self.is_certainly_deleted(new.version, new.began) {
            return Err((
                "O68",
                format!("version {} is there after its deletion was acknowledged", new.version),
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

    /// O69: some level that may have held when `later` was registered allows it after `earlier`, or does not ask that version.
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
                format!("version {} has a schema that nobody has sent there", later.version),
            ));
        };
        let levels = self.levels_between(*first_sent, later.ended);
        let is_previous = earlier.version + 1 == later.version;
        let refuses = |level: &Level| {
            (level.is_transitive || is_previous) && !level.allows(later.schema, earlier.schema)
        };
        if levels.iter().all(refuses) {
            let names = Vec::from_iter(levels.iter().map(|level| level.name));
            return Err(("O69", format!("at level {names:?}, {later:?} does not fit {earlier:?}")));
        }
        Ok(())
    }
}
