//! Named safety checks that the simulator can count and switch off, to prove that its oracles detect a missing
//! check.
//!
//! Every check that fences, orders or compares epochs is written as `guard!(Name, condition)`. A normal build
//! only evaluates the condition. Under `cfg(sim)`, which is set only by `.cargo/sim.toml` and never by a
//! feature, each guard counts how often it accepts and rejects, and a guard that the run has switched off
//! evaluates to `true`. Switches and counters are thread-local, so they belong to one run and not to the
//! process.
//!
//! An ordinary build has no switches:
//!
//! ```compile_fail,E0433
//! highwater_core::guard::run::start([]);
//! ```

mod names;
#[cfg(sim)]
pub mod run;

pub use names::Guard;

/// Evaluates `$condition` as the safety check `$name`. In a simulation that has switched the check off, it
/// evaluates to `true` instead. See the [module](mod@crate::guard).
#[macro_export]
macro_rules! guard {
    ($name:ident, $condition:expr) => {{
        const GUARD: $crate::guard::Guard = $crate::guard::Guard::$name;
        #[cfg(sim)]
        let is_satisfied = $crate::guard::run::check(GUARD, $condition);
        #[cfg(not(sim))]
        let is_satisfied = {
            let _ = GUARD;
            $condition
        };
        is_satisfied
    }};
}

/// Plants a bug that the simulator can switch on, for bugs that are more than a missing condition.
///
/// Evaluates to `$right`. Under `cfg(sim)` with the named guard switched off, it evaluates to the historical
/// bug, `$wrong`.
#[macro_export]
macro_rules! planted {
    ($name:ident, $wrong:expr, $right:expr) => {{
        #[cfg(sim)]
        let value = if $crate::guard::run::is_planted($crate::guard::Guard::$name) { $wrong } else { $right };
        #[cfg(not(sim))]
        let value = {
            let _ = $crate::guard::Guard::$name;
            $right
        };
        value
    }};
}

#[cfg(test)]
mod tests {
    #[test]
    fn guard_evaluates_to_its_condition() {
        assert!(guard!(FetchLeaderEpoch, 1 + 1 == 2));
        assert!(!guard!(FetchLeaderEpoch, 1 + 1 == 3));
    }
}
