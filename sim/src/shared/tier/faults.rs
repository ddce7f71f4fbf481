//! What goes wrong in the simulated store: with single requests all the time, and with all of them for a while.

use crate::shared::rng::Rng;
use highwater_tier::store::{StoreError, StoreErrorKind};
use serde::{Deserialize, Serialize};

/// How single requests fail. Each `_permille` says how many of a thousand do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StoreFaults {
    /// The request is slow.
    pub slow_permille: u32,
    /// How long a slow request takes at most.
    pub slow_max_ms: u64,
    /// It fails, and has no effect.
    pub failed_permille: u32,
    /// A PUT or DELETE takes effect, and reports a failure.
    pub lost_answer_permille: u32,
    /// A PUT or DELETE reports a failure, and takes effect later: a PUT also after the DELETE of its name.
    pub late_permille: u32,
    /// How late that is at most. A stale listing is as old at most.
    pub late_max_ms: u64,
    /// A body ends early, or has a wrong bit.
    pub damaged_permille: u32,
    /// A listing misses new objects, and shows deleted ones.
    pub stale_permille: u32,
}

impl StoreFaults {
    /// The faults of one run. About half of the kinds are off.
    pub fn draw(rng: &mut Rng) -> Self {
        Self {
            slow_permille: *rng.pick(&[0, 0, 20, 200]),
            slow_max_ms: *rng.pick(&[50, 400, 1500]),
            failed_permille: *rng.pick(&[0, 0, 10, 80]),
            lost_answer_permille: *rng.pick(&[0, 0, 10, 80]),
            late_permille: *rng.pick(&[0, 0, 10, 50]),
            late_max_ms: *rng.pick(&[300, 2000, 6000]),
            damaged_permille: *rng.pick(&[0, 0, 10, 50]),
            stale_permille: *rng.pick(&[0, 100, 700]),
        }
    }
}

/// A state in which the store serves a node badly, or not at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outage {
    /// Every request fails at once.
    Away,
    /// Every request fails after a long time.
    Hangs,
    /// Most requests fail at once.
    Throttles,
    /// The store refuses the node's keys.
    KeysExpired,
}

impl Outage {
    /// Every kind.
    pub const ALL: [Self; 4] = [Self::Away, Self::Hangs, Self::Throttles, Self::KeysExpired];

    pub(super) fn error(self) -> StoreError {
        match self {
            Self::Away => StoreError::new(StoreErrorKind::Unavailable, "the store refuses the connection"),
            Self::Hangs => StoreError::new(StoreErrorKind::Unavailable, "the store does not answer"),
            Self::Throttles => StoreError::new(StoreErrorKind::Unavailable, "the store says: slow down"),
            Self::KeysExpired => StoreError::new(StoreErrorKind::Refused, "the keys have expired"),
        }
    }
}
