//! The runtime switches that activate mutants. This file is added as a module to each mutated crate, only in
//! the copy of the tree. The code that `sites.rs` inserts calls these functions by name.
//!
//! `HIGHWATER_MUTANT` holds the number of the active mutant. If `HIGHWATER_MUTANT_LOG` names a file, a mutant's
//! number is appended to that file the 1st, 2nd, 4th, 8th... time that the mutant would have changed the code's
//! behaviour.

use std::fs::OpenOptions;
use std::io::Write;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum number of mutants in one build.
pub(crate) const MUTANTS_MAX: usize = 4096;

static ACTIVE_MUTANT: LazyLock<Option<usize>> =
    LazyLock::new(|| std::env::var("HIGHWATER_MUTANT").ok()?.parse().ok());
static DIFFERENCES: [AtomicU64; MUTANTS_MAX] = [const { AtomicU64::new(0) }; MUTANTS_MAX];

/// Records that `mutant` would change the code's behaviour at this call, and returns whether it is the active
/// mutant.
#[inline(never)]
fn record_hit(mutant: usize) -> bool {
    let count = DIFFERENCES[mutant].fetch_add(1, Ordering::Relaxed) + 1;
    if count.is_power_of_two()
        && let Some(path) = std::env::var_os("HIGHWATER_MUTANT_LOG")
    {
        // Use one unbuffered write, because tests kill their processes and several processes share the file.
        let log = OpenOptions::new().create(true).append(true).open(path);
        log.and_then(|mut log| log.write_all(format!("{mutant}\n").as_bytes())).expect("the log is writable");
    }
    *ACTIVE_MUTANT == Some(mutant)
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
