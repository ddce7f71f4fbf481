//! The names of default dead-letter topics.
//!
//! A share group that names no dead-letter topic gets one for each source topic, such as
//! `dlq.billing--from.orders`. The name is the only link to the source. The authorizer reads the source from it,
//! so no change of settings can remove the source's protection.

use crate::batch::crc32c;
use crate::metadata::topic_name::TOPIC_NAME_BYTES_MAX;

/// Precedes the source topic's name. It ends with a dot, so a group's label cannot contain it.
const SOURCE_SEPARATOR: &str = "--from.";

/// Returns the text that stands for a group in the names of its default dead-letter topics. That is the group's
/// id, unless the id is long or has other characters than ASCII letters, digits, `-` and `_`. A checksum then
/// tells similar ids apart.
pub fn dead_letter_label(group_id: &str) -> String {
    let plain = group_id.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
    if plain == group_id && plain.len() <= 64 {
        return plain;
    }
    format!("{plain:.32}-{:08x}", crc32c(group_id.as_bytes()))
}

/// Returns the name of a group's default dead-letter topic for the records of the topic `source`. If the name
/// would be too long, it omits the source, and only super users may then use the topic.
pub fn default_dead_letter_topic(prefix: &str, group_id: &str, source: &str) -> String {
    // The dot lets a client find the label without knowing the broker's prefix.
    let dot = if prefix.is_empty() || prefix.ends_with('.') { "" } else { "." };
    let name = format!("{prefix}{dot}{}{SOURCE_SEPARATOR}", dead_letter_label(group_id));
    if name.len() + source.len() > TOPIC_NAME_BYTES_MAX { name } else { name + source }
}

/// Returns the [label](dead_letter_label) of the group whose default dead-letter topic is `topic`, or `None`
/// for any other topic.
pub fn dead_letter_owner(topic: &str) -> Option<&str> {
    topic.split_once(SOURCE_SEPARATOR)?.0.rsplit('.').next()
}

/// Iterates over the topics from which the records of a default dead-letter topic come: its source, the source's
/// source if that is a default dead-letter topic too, and so on. A name that did not fit is empty. Yields nothing
/// for any other topic.
pub(crate) fn dead_letter_sources(topic: &str) -> impl Iterator<Item = &str> {
    topic.match_indices(SOURCE_SEPARATOR).map(|(at, _)| &topic[at + SOURCE_SEPARATOR.len()..])
}

/// Returns a source whose ACLs protect the topic `original`, and would not protect a copy with the name `copy`.
pub(crate) fn lost_dead_letter_source<'a>(original: &'a str, copy: &str) -> Option<&'a str> {
    dead_letter_sources(original).find(|source| dead_letter_sources(copy).all(|kept| kept != *source))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::topic_name;
    use crate::sorted::SortedSet;

    #[test]
    fn every_group_gets_its_own_valid_name_that_reveals_the_source() {
        assert_eq!(default_dead_letter_topic("dlq.", "billing", "orders"), "dlq.billing--from.orders");
        let long = ["g".repeat(1000), "g".repeat(1001)];
        let groups = ["a.b", "a_b", "a-b", "a b", "größe", "x--from", "x--from.public", &long[0], &long[1]];
        for prefix in ["dlq.", "dead-", ""] {
            let mut names = SortedSet::new();
            for group in groups {
                let name = default_dead_letter_topic(prefix, group, "eu.orders");
                assert!(name.starts_with(prefix) && topic_name::validate(&name).is_ok(), "{name}");
                assert_eq!(dead_letter_owner(&name), Some(&*dead_letter_label(group)));
                assert_eq!(Vec::from_iter(dead_letter_sources(&name)), ["eu.orders"]);
                assert!(names.insert(name.replace('.', "_")), "{name} collides with another name");
            }
        }
        assert_eq!(dead_letter_owner("dlq.billing"), None);
    }

    #[test]
    fn a_copy_keeps_the_protection_only_under_a_name_with_the_same_source() {
        assert_eq!(lost_dead_letter_source("dlq.g--from.pay", "letters"), Some("pay"));
        assert_eq!(lost_dead_letter_source("dlq.g--from.pay", "dlq.g--from.pay-copy"), Some("pay"));
        assert_eq!(lost_dead_letter_source("dlq.g--from.pay", "copy--from.pay"), None);
        assert_eq!(lost_dead_letter_source("pay", "pay-copy"), None);
    }

    #[test]
    fn a_source_that_does_not_fit_is_omitted_and_never_truncated() {
        let name = |length: usize| default_dead_letter_topic("dlq.", "g", &"t".repeat(length));
        assert_eq!(name(237).len(), TOPIC_NAME_BYTES_MAX);
        assert_eq!(name(238), "dlq.g--from.");
    }
}
