//! Computes a line diff of two texts.

use serde::Serialize;
use similar::{Algorithm, ChangeTag, capture_diff_slices_deadline};
use std::time::{Duration, Instant};

/// Time limit of the diff. After it, the remaining lines count as removed and added as a whole.
const SEARCH_MAX: Duration = Duration::from_secs(1);

/// A line of either text.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Line {
    /// `+` if only the new text has it, `-` if only the old one has it, else a blank.
    pub sign: char,
    /// The text without its line terminator.
    pub text: String,
}

/// Returns all lines of both texts in order. A common line appears once.
pub(crate) fn lines(old: &str, new: &str) -> Vec<Line> {
    let old: Vec<&str> = old.lines().collect();
    let new: Vec<&str> = new.lines().collect();
    // Ignore trailing commas: appending a JSON field adds one to the previous line.
    let [old_keys, new_keys] =
        [&old, &new].map(|lines| Vec::from_iter(lines.iter().map(|it| it.trim_end_matches(','))));
    let deadline = Some(Instant::now() + SEARCH_MAX);
    let mut lines = Vec::new();
    for operation in capture_diff_slices_deadline(Algorithm::Myers, &old_keys, &new_keys, deadline) {
        for change in operation.iter_changes(&old, &new) {
            let (sign, text) = match (change.tag(), change.new_index()) {
                (ChangeTag::Equal, Some(index)) => (' ', new[index]),
                (ChangeTag::Insert, _) => ('+', change.value()),
                _ => ('-', change.value()),
            };
            lines.push(Line { sign, text: text.to_owned() });
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comma_at_the_end_is_no_change() {
        let shown =
            lines("a,\nb,\nc", "a,\nc,\nd").into_iter().map(|line| format!("{}{}", line.sign, line.text));
        assert_eq!(Vec::from_iter(shown), [" a,", "-b,", " c,", "+d"]);
    }
}
