//! Checks that the simulators reach both outcomes of every guard (a named safety check in production code).
//!
//! The runs of `cargo sim` are spread over several processes. If `HIGHWATER_GUARD_LOG` names a file, each run
//! therefore appends its guards' outcomes to that file, and `highwater-sim guards FILE` evaluates it afterwards.

mod unproven;

use highwater_core::guard::Guard;
use highwater_core::sorted::SortedMap;
use std::fmt;
use unproven::UNPROVEN_GUARDS;

/// The number of runs that must reach both outcomes of a listed guard before it has to leave the list. Fewer
/// runs may have reached it by luck, which the next change to the node would undo.
const RELIABLE_RUNS: u32 = 10;

const ACCEPTED_MARK: char = '+';
const REJECTED_MARK: char = '-';

/// Appends the outcomes of the run that has just ended on this thread to the guard log, if there is one.
///
/// A run with a disabled guard counts only for that guard, because its bug can take the other guards to
/// outcomes that correct code never reaches.
#[cfg(sim)]
pub(crate) fn record_run() {
    use highwater_core::guard::run::{counts, is_off};
    use std::io::Write;

    let Some(path) = std::env::var_os("HIGHWATER_GUARD_LOG") else { return };
    let has_disabled_guard = Guard::ALL.iter().copied().any(is_off);
    let mut line = String::new();
    for (guard, count) in counts().iter().filter(|(guard, _)| !has_disabled_guard || is_off(**guard)) {
        for (mark, times) in [(ACCEPTED_MARK, count.accepts), (REJECTED_MARK, count.rejects)] {
            if times > 0 {
                line += &format!("{mark}{} ", guard.name());
            }
        }
    }
    line.push('\n');
    // A single write keeps the lines of concurrent runs apart.
    let log = std::fs::OpenOptions::new().create(true).append(true).open(path);
    log.and_then(|mut log| log.write_all(line.as_bytes()))
        .expect("HIGHWATER_GUARD_LOG names a writable file");
}

/// The number of runs in which one guard accepted, and the number in which it rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutcomeCounts {
    pub accepted: u32,
    pub rejected: u32,
}

impl OutcomeCounts {
    fn rarer(self) -> u32 {
        self.accepted.min(self.rejected)
    }
}

/// A difference between the guard log and the list of unproven guards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProofError {
    /// The guard is not listed, and no run reached one of its outcomes.
    Unreached(Guard, OutcomeCounts),
    /// The guard is listed, although runs reliably reach both of its outcomes.
    Outdated(Guard),
}

impl fmt::Display for ProofError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreached(guard, OutcomeCounts { accepted, rejected }) => write!(
                f,
                "{guard:?} accepted in {accepted} runs and rejected in {rejected}; add a fault, a workload or a \
                 scenario that reaches both outcomes"
            ),
            Self::Outdated(guard) => write!(
                f,
                "{guard:?} is proven now; remove it from sim/src/shared/guard_proofs/unproven.rs, and lower the \
                 count there"
            ),
        }
    }
}

/// The outcomes of all guards in the runs of a guard log.
#[derive(Debug)]
pub struct GuardOutcomes(SortedMap<&'static str, OutcomeCounts>);

impl GuardOutcomes {
    /// Parses a guard log. Fails with the first word that is no outcome of a guard of this build.
    pub fn parse(log: &str) -> Result<Self, &str> {
        let mut outcomes: SortedMap<_, _> =
            Guard::ALL.iter().map(|guard| (guard.name(), OutcomeCounts::default())).collect();
        for word in log.split_whitespace() {
            let name = word.strip_prefix([ACCEPTED_MARK, REJECTED_MARK]).ok_or(word)?;
            let counts = outcomes.get_mut(name).ok_or(word)?;
            if word.starts_with(ACCEPTED_MARK) {
                counts.accepted += 1;
            } else {
                counts.rejected += 1;
            }
        }
        Ok(Self(outcomes))
    }

    /// Returns the counts of each guard, in the order of the guards' declarations.
    pub fn iter(&self) -> impl Iterator<Item = (Guard, OutcomeCounts)> {
        Guard::ALL.iter().map(|guard| (*guard, self.0[guard.name()]))
    }

    /// Compares the outcomes with the list of unproven guards.
    pub fn errors(&self) -> Vec<ProofError> {
        self.errors_against(|guard| UNPROVEN_GUARDS.iter().any(|(_, guards)| guards.contains(&guard)))
    }

    fn errors_against(&self, is_listed: impl Fn(Guard) -> bool) -> Vec<ProofError> {
        let check = |(guard, counts): (Guard, OutcomeCounts)| {
            if is_listed(guard) {
                (counts.rarer() >= RELIABLE_RUNS).then_some(ProofError::Outdated(guard))
            } else {
                (counts.rarer() == 0).then_some(ProofError::Unreached(guard, counts))
            }
        };
        self.iter().filter_map(check).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_guard_needs_both_outcomes_which_may_come_from_different_runs() {
        let is_listed = |guard| guard != Guard::MemberEpoch;
        let errors = |log| GuardOutcomes::parse(log).unwrap().errors_against(is_listed);
        let unreached = |accepted, rejected| {
            [ProofError::Unreached(Guard::MemberEpoch, OutcomeCounts { accepted, rejected })]
        };
        assert_eq!(errors(""), unreached(0, 0));
        assert_eq!(errors("+MemberEpoch\n+MemberEpoch\n"), unreached(2, 0));
        assert_eq!(errors("-MemberEpoch\n"), unreached(0, 1));
        assert_eq!(errors("+MemberEpoch\n-MemberEpoch\n"), []);
    }

    #[test]
    fn listed_guard_must_leave_the_list_once_runs_reliably_reach_it() {
        let errors = |runs: u32| {
            let log = "+MemberEpoch -MemberEpoch\n".repeat(runs as usize);
            GuardOutcomes::parse(&log).unwrap().errors_against(|_| true)
        };
        assert_eq!(errors(RELIABLE_RUNS - 1), []);
        assert_eq!(errors(RELIABLE_RUNS), [ProofError::Outdated(Guard::MemberEpoch)]);
    }

    #[test]
    fn log_of_another_build_is_rejected() {
        assert_eq!(GuardOutcomes::parse("+MemberEpoch +Removed").unwrap_err(), "+Removed");
        assert_eq!(GuardOutcomes::parse("MemberEpoch").unwrap_err(), "MemberEpoch");
    }
}
