//! How large a record may be: the topic's `max.message.bytes`.
//!
//! The broker rejects a larger batch, and an idempotent producer stops at the first rejected batch. So this module
//! detects oversized records in advance, and the other records are still sent.

use highwater_command_support::output::bytes;
use highwater_command_support::topic_configs;
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::client::producer::NewRecord;
use highwater_core::config::ConfigMap;
use highwater_core::security::Operation;
use highwater_operations::client::Client;
use highwater_operations::permissions::is_denied_on_topic;
use highwater_protocol::ErrorCode;

const SETTING: &str = "max.message.bytes";

/// The size of a batch header.
const HEADER_BYTES: usize = 61;

/// A topic's maximum batch size in bytes, or `None` if the broker does not report it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit(Option<usize>);

impl Limit {
    pub(super) fn of(settings: &ConfigMap) -> Self {
        Self(settings.get(SETTING).and_then(|value| value.parse().ok()))
    }

    /// Caps the requested batch size at the topic's limit.
    pub(super) fn batch_bytes(self, requested: usize) -> usize {
        self.0.map_or(requested, |limit| requested.min(limit.saturating_sub(HEADER_BYTES)).max(1))
    }

    /// Returns an error message if `record` is too large for the topic.
    pub(super) fn refusal(self, record: &NewRecord, codec: Codec) -> Option<String> {
        // Only a record that may be too large is worth being packed twice.
        let limit = self.0.filter(|limit| record.size_bytes() + HEADER_BYTES > *limit)?;
        let size = single_batch(record, codec).len();
        let text = |size: usize| bytes(size as u64);
        (size > limit).then(|| {
            let advice = if codec == Codec::None { "; it may fit with --compression zstd" } else { "" };
            format!("it has {}, but the topic takes {} ({SETTING}={limit}){advice}", text(size), text(limit))
        })
    }
}

/// Returns the lines to append to the message of a rejection with `code`. Most codes need none.
pub(super) const fn rejection_advice(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::InvalidTimestamp => {
            "\n  the topic's settings message.timestamp.before.max.ms and message.timestamp.after.max.ms limit how far \
             a timestamp may be in the past and in the future\n  \
             correct the timestamp, or raise the limit with `highwater topic alter TOPIC --config SETTING=MS`"
        }
        _ => "",
    }
}

/// Encodes `record` as a batch of its own.
pub(super) fn single_batch(record: &NewRecord, codec: Codec) -> bytes::Bytes {
    let mut batch = BatchBuilder::new(codec);
    batch.push(record.timestamp, record.key.as_deref(), record.value.as_deref(), &record.headers);
    batch.build().bytes().clone()
}

/// Fetches the topic's settings. The map is empty if they are unavailable. It has `retention.ms` only if that counts
/// from a record's timestamp, which Highwater's default, unlike Kafka's, does not.
pub(super) async fn settings(topic: &str, cluster: &Client) -> ConfigMap {
    // A producer may lack this permission, and the broker would log the denied request.
    if is_denied_on_topic(cluster, topic, Operation::DescribeConfigs).await {
        return ConfigMap::new();
    }
    let mut settings = topic_configs::describe(cluster, topic).await.unwrap_or_default();
    if settings.iter().any(|setting| setting.name.starts_with("highwater.")) {
        settings.retain(|setting| setting.name != "retention.ms" || setting.source != "default");
    }
    settings.into_iter().filter_map(|setting| Some((setting.name, setting.value?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn only_what_no_batch_can_carry_is_refused() {
        let record =
            |len: usize| NewRecord { value: Some(Bytes::from(vec![b'x'; len])), ..NewRecord::default() };
        let limit = Limit(Some(1000));
        assert_eq!(limit.refusal(&record(920), Codec::None), None);
        let refused = limit.refusal(&record(1000), Codec::None).expect("it is too large");
        assert!(refused.contains("max.message.bytes=1000"), "{refused}");
        assert_eq!(limit.refusal(&record(5000), Codec::Gzip), None, "it is small once it is compressed");
        assert_eq!(Limit(None).refusal(&record(5000), Codec::None), None);
        assert_eq!((limit.batch_bytes(2000), limit.batch_bytes(500)), (939, 500));
    }
}
