//! Validation of topic names, and the names that are reserved for the cluster.

use crate::coordinator::internal_topics::InternalTopic;
use crate::ids::TopicId;

/// The maximum length of a topic name, in bytes.
pub(crate) const TOPIC_NAME_BYTES_MAX: usize = 249;

/// The topic name that Kafka reserves for its metadata log.
pub const METADATA_TOPIC: &str = "__cluster_metadata";

/// The name of the topic in which `highwater dlq redrive` records which records of a dead-letter queue it has
/// sent back for processing. Clients write to this topic, not brokers.
pub const REDRIVES_TOPIC: &str = "__dlq_redrives";

/// Whether `name` is the name of an internal topic. For an existing topic, use [`super::Topic::is_internal`]
/// instead, because a user's topic may have a name that a later release made internal.
pub fn is_internal(name: &str) -> bool {
    InternalTopic::from_name(name).is_some()
}

/// Whether the topic with this `name` and `id` is an internal topic that clients may read but not write.
pub fn is_read_only(name: &str, id: TopicId) -> bool {
    InternalTopic::identify(name, id).is_some_and(InternalTopic::is_read_only_for_clients)
}

/// The error for an invalid topic name. Its message gives the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidTopicName(String);

/// Checks a topic's name as Kafka's `Topic.validate` does.
pub fn validate(name: &str) -> Result<(), InvalidTopicName> {
    let reason = if name.is_empty() {
        "it is empty".to_owned()
    } else if name == "." || name == ".." {
        format!("it cannot be '{name}'")
    } else if name.len() > TOPIC_NAME_BYTES_MAX {
        format!("it has more than {TOPIC_NAME_BYTES_MAX} characters")
    } else if !name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-')) {
        format!("'{name}' has other characters than ASCII letters, digits, '.', '_' and '-'")
    } else {
        return Ok(());
    };
    Err(InvalidTopicName(format!("The topic name is invalid: {reason}")))
}

/// Returns a key that is equal for topic names that collide in metrics, such as `a.b` and `a_b`. Returns `None`
/// if the name contains neither `.` nor `_`, and so cannot collide.
pub(super) fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_names_are_rejected_with_the_reason() {
        let cases = [
            ("", "it is empty"),
            (".", "it cannot be '.'"),
            ("..", "it cannot be '..'"),
            ("a b", "'a b' has other characters than ASCII letters, digits, '.', '_' and '-'"),
            ("ä", "'ä' has other characters than ASCII letters, digits, '.', '_' and '-'"),
        ];
        for (name, reason) in cases {
            assert_eq!(
                validate(name).map_err(|e| e.0),
                Err(format!("The topic name is invalid: {reason}")),
                "{name}"
            );
        }
        assert!(validate(&"a".repeat(250)).is_err());
        for name in ["a", "...", "A-b_c.9", &"a".repeat(249)] {
            assert_eq!(validate(name), Ok(()));
        }
    }

    #[test]
    fn dots_and_underscores_collide() {
        assert_eq!(collision_key("a.b"), collision_key("a_b"));
        assert_eq!(collision_key("ab-c"), None);
    }
}
