//! Names that differ from run to run.

/// Replaces the parts of a name that differ between runs with `*`: UUIDs, timestamps and hexadecimal strings.
pub(crate) fn pattern(name: &str) -> String {
    const RANDOM_CHARS_MIN: usize = 6;
    let mut pattern = String::new();
    for segment in name.split_inclusive(['-', '_', '.']) {
        let word = segment.trim_end_matches(['-', '_', '.']);
        let is_hex = !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_hex && pattern.ends_with("*-") {
            pattern.pop();
        } else if is_hex && word.len() >= RANDOM_CHARS_MIN {
            pattern.push('*');
        } else {
            pattern.push_str(word);
        }
        pattern.push_str(&segment[word.len()..]);
    }
    pattern
}

/// Whether `name` equals the filter, apart from the parts that look random. Without a filter, any name passes.
pub(crate) fn passes_filter(filter: Option<&String>, name: &str) -> bool {
    filter.is_none_or(|filter| filter == name || (filter.contains('*') && *filter == pattern(name)))
}

/// Whether `name` matches `glob`, in which `*` matches any text.
pub(crate) fn matches(glob: &str, name: &str) -> bool {
    let mut segments = glob.split('*');
    let Some(mut rest) = segments.next().and_then(|prefix| name.strip_prefix(prefix)) else { return false };
    let Some(suffix) = segments.next_back() else { return rest.is_empty() };
    for segment in segments {
        let Some((_, after)) = rest.split_once(segment) else { return false };
        rest = after;
    }
    rest.ends_with(suffix)
}

/// A glob for a name that has changed between two runs. It keeps the words with which both begin and end.
#[cfg(not(madsim))]
pub(crate) fn glob_of(one: &str, other: &str) -> String {
    let known = pattern(one);
    if known == pattern(other) {
        return known;
    }
    let is_separator = |char: char| !char.is_alphanumeric();
    let shared = |(a, b): &(&str, &str)| a == b;
    let starts = one.split_inclusive(is_separator).zip(other.split_inclusive(is_separator));
    let prefix: usize = starts.take_while(shared).map(|(word, _)| word.len()).sum();
    let rest = &one[prefix..];
    let other_rest = &other[prefix..];
    let suffixes = rest.match_indices(is_separator).map(|(at, _)| &rest[at..]);
    let suffix = suffixes.into_iter().find(|suffix| other_rest.ends_with(suffix)).unwrap_or_default();
    format!("{}*{suffix}", &one[..prefix])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_parts_of_names_are_left_out() {
        let names = ["orders-1", "orders-3f2b8c1e-07aa-4c1d-9e55-0123456789ab.dlq", "test_1766664000", "a-b"];
        assert_eq!(names.map(pattern), ["orders-1", "orders-*.dlq", "test_*", "a-b"]);
    }

    #[cfg(not(madsim))]
    #[test]
    fn a_glob_matches_both_names_from_which_it_was_made() {
        for (one, other, glob) in [
            ("orders-3f2b8c1e.dlq", "orders-00aa11bb.dlq", "orders-*.dlq"),
            ("topic_XyZq_out", "topic_Xkkk_out", "topic_*_out"),
            ("qwhzk", "plmnb", "*"),
            ("größe-x", "größe-x-y", "größe-*"),
        ] {
            assert_eq!(glob_of(one, other), glob);
            assert!(matches(glob, one) && matches(glob, other), "{glob}");
        }
    }

    #[test]
    fn the_segments_of_a_glob_do_not_overlap() {
        assert!(matches("a*b*c", "a-b-b-c") && matches("ab*ba", "abba"));
        assert!(!matches("ab*ba", "aba") && !matches("a*b*c", "a-c") && !matches("orders", "orders-1"));
    }
}
