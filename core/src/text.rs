//! Wording that messages share.

/// The most names that one message spells out.
const NAMES_MAX: usize = 10;

/// The first few names, and how many more there are.
pub fn listed<T: AsRef<str>>(names: &[T]) -> String {
    let first = Vec::from_iter(names.iter().take(NAMES_MAX).map(AsRef::as_ref)).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
