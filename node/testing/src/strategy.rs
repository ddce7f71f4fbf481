//! Faults for proptest, with the feature `proptest`.

use crate::faults::seeded::choices;
use crate::{Effect, Request, Trouble};
use proptest::prelude::*;
use proptest::sample::select;

const FAULTS_MAX: usize = 6;

/// Up to six faults, each at one of the first `nth_max` requests of its kind. They shrink to fewer and earlier ones.
///
/// Panics if seeds draw nothing for any of these requests: for `Heartbeat` and `LeaveGroup`.
pub fn faults(requests: &[Request], nth_max: u32) -> impl Strategy<Value = Vec<Trouble>> + use<> {
    let of = |request| {
        choices(request).iter().map(move |&(effect, ms)| {
            // A real cluster never duplicates a request. Saved regression seeds depend on the entries' positions.
            let effect = if effect == Effect::Duplicate { Effect::LoseAnswer } else { effect };
            Trouble { ms, ..Trouble::new(request, effect) }
        })
    };
    let kinds: Vec<_> = requests.iter().copied().flat_map(of).collect();
    let one = (select(kinds), 1..=nth_max).prop_map(|(kind, nth)| Trouble { nth, ..kind });
    proptest::collection::vec(one, 0..=FAULTS_MAX)
}
