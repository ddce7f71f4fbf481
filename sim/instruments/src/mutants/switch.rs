//! The runtime switches that activate mutants. This file is added as a module to each mutated crate, only in
//! the copy of the tree. The code that `sites.rs` inserts calls these functions by name.
//!
//! `HIGHWATER_MUTANT` holds the numbers of the active mutants, separated by commas. If `HIGHWATER_MUTANT_LOG`
//! names a file, a mutant's number is appended to that file when the mutant would first change the code's
//! behaviour, whether or not it is active.

use std::fs::OpenOptions;
use std::io::Write;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The maximum number of mutants in one build.
pub(crate) const MUTANTS_MAX: usize = 4096;

static IS_ACTIVE: LazyLock<[bool; MUTANTS_MAX]> = LazyLock::new(|| {
    let mut is_active = [false; MUTANTS_MAX];
    for number in std::env::var("HIGHWATER_MUTANT").unwrap_or_default().split_terminator(',') {
        is_active[number.parse::<usize>().expect("HIGHWATER_MUTANT lists numbers")] = true;
    }
    is_active
});
static IS_LOGGED: [AtomicBool; MUTANTS_MAX] = [const { AtomicBool::new(false) }; MUTANTS_MAX];

/// Records that `mutant` would change the code's behaviour at this call, and returns whether it is active.
#[inline(never)]
fn record_hit(mutant: usize) -> bool {
    if !IS_LOGGED[mutant].swap(true, Ordering::Relaxed)
        && let Some(path) = std::env::var_os("HIGHWATER_MUTANT_LOG")
    {
        // Use one unbuffered write, because tests kill their processes and several processes share the file.
        let log = OpenOptions::new().create(true).append(true).open(path);
        log.and_then(|mut log| log.write_all(format!("{mutant}\n").as_bytes())).expect("the log is writable");
    }
    IS_ACTIVE[mutant]
}

/// Returns whether the statement that `mutant` would skip must run, which it must unless `mutant` is active.
pub(crate) fn should_run_statement(mutant: usize) -> bool {
    !record_hit(mutant)
}

/// Returns `value`, an operand of `&&` or `||`. If `mutant` is active, returns `neutral` instead, so that the
/// operand has no effect on the condition.
pub(crate) fn operand(mutant: usize, neutral: bool, value: bool) -> bool {
    if value != neutral && record_hit(mutant) { neutral } else { value }
}

pub(crate) fn less<T: PartialOrd + ?Sized>(mutant: usize, left: &T, right: &T) -> bool {
    if left == right { record_hit(mutant) } else { left < right }
}

pub(crate) fn at_most<T: PartialOrd + ?Sized>(mutant: usize, left: &T, right: &T) -> bool {
    if left == right { !record_hit(mutant) } else { left <= right }
}

pub(crate) fn greater<T: PartialOrd + ?Sized>(mutant: usize, left: &T, right: &T) -> bool {
    less(mutant, right, left)
}

pub(crate) fn at_least<T: PartialOrd + ?Sized>(mutant: usize, left: &T, right: &T) -> bool {
    at_most(mutant, right, left)
}
