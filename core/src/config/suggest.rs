//! "Did you mean" suggestions: finds the known name that is closest to a misspelt name.

/// Returns the candidate with the smallest edit distance to `name`, for a "did you mean" hint, or `None` if no
/// candidate is close enough. A candidate that only adds a dotted prefix to a dotted `name` counts as two edits
/// away.
pub fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let is_suffix_of = |candidate: &str| {
        name.contains('.') && candidate.strip_suffix(name).is_some_and(|prefix| prefix.ends_with('.'))
    };
    // A name that differs in more than a third of its characters is no typo. Long names are truncated, because
    // the cost is quadratic.
    let name: String = name.chars().take(NAME_CHARS_MAX).map(normalize).collect();
    let limit = (name.chars().count() / 3).clamp(1, 6);
    candidates
        .filter_map(|candidate| match is_suffix_of(candidate) {
            true => Some((MISSING_PREFIX_DISTANCE, candidate)),
            false => Some((edit_distance(&name, candidate, limit)?, candidate)),
        })
        .filter(|(distance, _)| *distance <= limit)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

const NAME_CHARS_MAX: usize = 80;

/// The edit distance assigned to a name that lacks only a prefix, such as `retention.ms` for
/// `log.retention.ms`. A single typo ranks as closer.
const MISSING_PREFIX_DISTANCE: usize = 2;

/// Normalizes a character for comparison. Users write `_` or `-` for `.`, and upper case for lower case;
/// neither counts as a difference.
fn normalize(c: char) -> char {
    match c {
        '_' | '-' => '.',
        c => c.to_ascii_lowercase(),
    }
}

/// Returns the edit distance between the normalized `name` and `candidate`, counting a transposition of adjacent
/// characters as one edit. Returns `None` if the lengths alone differ by more than `limit`, which spares most
/// candidates the quadratic comparison.
fn edit_distance(name: &str, candidate: &str, limit: usize) -> Option<usize> {
    (candidate.chars().count().abs_diff(name.chars().count()) <= limit)
        .then(|| strsim::osa_distance(name, &String::from_iter(candidate.chars().map(normalize))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        let names = ["retention.ms", "retention.bytes", "segment.bytes", "cleanup.policy"];
        let cases = [
            ("retention.m", Some("retention.ms")),
            ("retention_ms", Some("retention.ms")),
            ("Retention.Bytes", Some("retention.bytes")),
            ("cleanup.polcy", Some("cleanup.policy")),
            ("segments.byte", Some("segment.bytes")),
            ("no.such.setting", None),
            ("", None),
        ];
        for (name, expected) in cases {
            assert_eq!(nearest(name, names.into_iter()), expected, "{name}");
        }
    }

    #[test]
    fn a_name_without_its_prefix_suggests_the_first_suffix_match() {
        let names = ["consumer.session.timeout.ms", "share.session.timeout.ms"];
        assert_eq!(nearest("session.timeout.ms", names.into_iter()), Some(names[0]));
        assert_eq!(nearest("ms", names.into_iter()), None);
    }

    #[test]
    fn a_very_long_name_is_cheap_to_check() {
        assert_eq!(nearest(&"x".repeat(1 << 20), ["retention.ms"].into_iter()), None);
    }
}
