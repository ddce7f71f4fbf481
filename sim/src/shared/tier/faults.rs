//! Faults of the simulated object store: random faults of individual requests, and outages that affect all
//! requests for a period.

use crate::shared::rng::Rng;
use highwater_tier::store::{StoreError, StoreErrorKind};
use serde::{Deserialize, Serialize};

/// The rates at which individual object store requests fail. Each `_permille` field is a probability in
/// thousandths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StoreFaults {
    /// The probability that a request is slow.
    pub slow_permille: u32,
    /// The maximum extra delay of a slow request in each direction, in milliseconds.
    pub slow_max_ms: u64,
    /// The probability that a request fails without taking effect.
    pub failed_permille: u32,
    /// The probability that a PUT or DELETE takes effect but reports a failure.
    #[serde(rename = "lost_answer_permille")]
    pub lost_response_permille: u32,
    /// The probability that a PUT or DELETE reports a failure and takes effect later. A late PUT can land after
    /// a DELETE of the same name.
    pub late_permille: u32,
    /// The maximum delay of a late PUT or DELETE, in milliseconds. Also the maximum age of a stale listing.
    pub late_max_ms: u64,
    /// The probability that a GET returns a body that is truncated or has a flipped bit.
    pub damaged_permille: u32,
    /// The probability that a listing is stale: it omits new objects and includes deleted ones.
    pub stale_permille: u32,
}

impl StoreFaults {
    /// Picks random fault rates for one run. About half of the fault kinds are disabled.
    pub fn random(rng: &mut Rng) -> Self {
        Self {
            slow_permille: *rng.pick(&[0, 0, 20, 200]),
            slow_max_ms: *rng.pick(&[50, 400, 1500]),
            failed_permille: *rng.pick(&[0, 0, 10, 80]),
            lost_response_permille: *rng.pick(&[0, 0, 10, 80]),
            late_permille: *rng.pick(&[0, 0, 10, 50]),
            late_max_ms: *rng.pick(&[300, 2000, 6000]),
            damaged_permille: *rng.pick(&[0, 0, 10, 50]),
            stale_permille: *rng.pick(&[0, 100, 700]),
        }
    }
}

/// An outage during which the object store fails most or all of a node's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StoreOutage {
    /// Every request fails immediately.
    #[serde(rename = "away")]
    Unreachable,
    /// Every request fails after a long timeout.
    #[serde(rename = "hangs")]
    Hanging,
    /// Most requests fail immediately with a throttling error.
    #[serde(rename = "throttles")]
    Throttling,
    /// The store rejects the node's credentials as expired.
    KeysExpired,
}

impl StoreOutage {
    /// All kinds of outage.
    pub const ALL: [Self; 4] = [Self::Unreachable, Self::Hanging, Self::Throttling, Self::KeysExpired];

    pub(super) fn error(self) -> StoreError {
        match self {
            Self::Unreachable => {
                StoreError::new(StoreErrorKind::Unavailable, "the store refuses the connection")
            }
            Self::Hanging => StoreError::new(StoreErrorKind::Unavailable, "the store does not answer"),
            Self::Throttling => StoreError::new(StoreErrorKind::Unavailable, "the store says: slow down"),
            Self::KeysExpired => StoreError::new(StoreErrorKind::Rejected, "the keys have expired"),
        }
    }
}
