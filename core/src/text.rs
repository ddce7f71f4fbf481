//! Text formatting that error and log messages share.

/// The maximum number of names that one message lists.
const NAMES_MAX: usize = 10;

/// Joins the first ten names with commas, and appends "and N more" if there are more.
pub fn format_name_list<T: AsRef<str>>(names: &[T]) -> String {
    let first = Vec::from_iter(names.iter().take(NAMES_MAX).map(AsRef::as_ref)).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// Quotes `word` for a POSIX shell, unless it needs no quotes.
pub fn shell_quote(word: &str) -> String {
    let is_plain =
        !word.is_empty() && word.chars().all(|char| char.is_alphanumeric() || "_-./:=,@+".contains(char));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}
