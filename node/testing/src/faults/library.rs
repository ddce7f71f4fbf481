//! The client libraries that do not survive every fault with their default settings.

use bytes::Buf;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ApiKey;
use serde::{Deserialize, Serialize};

/// Sarama's producer retries 3 times, 100 ms apart (`Producer.Retry` in its config.go).
pub(crate) const SARAMA_RETRY_MS: u32 = 300;
const CLIENT_IDS_MAX: usize = 10_000;
const API_VERSIONS_KEY: i16 = 18;
/// KafkaJS 2 begins with this version of ApiVersions, the last one without the name of the software.
const KAFKAJS_API_VERSIONS: i16 = 2;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Library {
    /// franz-go does not retry if a connection closes before its first response (see its option `AlwaysRetryEOF`).
    FranzGo,
    /// Sarama abandons a write after [`SARAMA_RETRY_MS`].
    Sarama,
    /// After a failed first SyncGroup, or with no node to reach, it restarts without leaving the group,
    /// and waits for its former member's session.
    KafkaJs,
    /// A client whose first request resembles KafkaJS's, but whose later versions differ, such as Java clients
    /// before 2.4.
    Unnamed,
    #[default]
    #[serde(other)]
    Other,
}

/// The library of each `client.id`. Some libraries send ApiVersions only on their first connection.
#[derive(Default)]
pub(crate) struct Libraries(SortedMap<String, Library>);

impl Libraries {
    /// Returns the library of a connection that starts without ApiVersions.
    ///
    /// Sarama may never send one, depending on its `Config.Version`. It numbers requests from 0, while librdkafka and
    /// kafka-python, which can also do without, begin at 1.
    pub(crate) fn of(&self, client: &str, first_correlation_id: i32) -> Library {
        let guess = if first_correlation_id == 0 { Library::Sarama } else { Library::Other };
        self.0.get(client).copied().unwrap_or(guess)
    }

    /// Records and returns a connection's library. Once KafkaJS is ruled out for a client, it stays ruled out.
    pub(crate) fn learn(&mut self, client: &str, library: Library) -> Library {
        if library == Library::KafkaJs && self.0.get(client) == Some(&Library::Unnamed) {
            return Library::Unnamed;
        }
        if self.0.len() < CLIENT_IDS_MAX {
            self.0.insert(client.to_owned(), library);
        }
        library
    }
}

impl Library {
    #[cfg(not(madsim))]
    pub(crate) const fn name(self) -> Option<&'static str> {
        match self {
            Self::FranzGo => Some("franz-go"),
            Self::Sarama => Some("Sarama"),
            Self::KafkaJs => Some("KafkaJS"),
            Self::Unnamed | Self::Other => None,
        }
    }

    /// The `client.id` and the library, if this is an ApiVersions request (KIP-511).
    ///
    /// Parses only the prefix that all versions share, because franz-go sends a single version that our codec does
    /// not know.
    pub(crate) fn of_request(mut request: &[u8]) -> Option<(&str, Self)> {
        if request.try_get_i16().ok()? != API_VERSIONS_KEY {
            return None;
        }
        let version = request.try_get_i16().ok()?;
        let _correlation_id = request.try_get_i32().ok()?;
        let id_bytes = usize::try_from(request.try_get_i16().ok()?).unwrap_or(0);
        let (client, rest) = request.split_at_checked(id_bytes)?;
        // The header ends without tagged fields, and the body begins with a compact string.
        let software = match rest {
            [0, length @ 1..=127, text @ ..] => text.get(..usize::from(length - 1)),
            _ => None,
        };
        let library = match software {
            Some(b"kgo") => Self::FranzGo,
            Some(b"sarama") => Self::Sarama,
            _ if version == KAFKAJS_API_VERSIONS => Self::KafkaJs,
            _ => Self::Other,
        };
        Some((str::from_utf8(client).ok()?, library))
    }

    /// KafkaJS does not name itself, so the guess holds only while a client sends the newest versions that KafkaJS 2 has.
    pub(crate) fn is_ruled_out_by(self, key: ApiKey, version: i16) -> bool {
        let version_of_kafkajs = match key {
            ApiKey::Metadata => 6,
            ApiKey::Produce => 7,
            ApiKey::JoinGroup => 5,
            _ => return false,
        };
        self == Self::KafkaJs && version != version_of_kafkajs
    }
}

#[cfg(test)]
mod tests {
    use super::{ApiKey, Libraries, Library};

    #[test]
    fn a_client_with_other_versions_is_not_kafkajs_on_any_later_connection() {
        assert!(!Library::KafkaJs.is_ruled_out_by(ApiKey::Metadata, 6));
        assert!(!Library::Sarama.is_ruled_out_by(ApiKey::Metadata, 8));
        assert!(Library::KafkaJs.is_ruled_out_by(ApiKey::Metadata, 8));
        let mut libraries = Libraries::default();
        libraries.learn("old", Library::Unnamed);
        assert_eq!(libraries.learn("old", Library::KafkaJs), Library::Unnamed);
        assert_eq!(libraries.learn("shop", Library::KafkaJs), Library::KafkaJs);
    }

    #[test]
    fn sarama_is_known_without_api_versions() {
        let mut libraries = Libraries::default();
        assert_eq!([0, 1].map(|id| libraries.of("shop", id)), [Library::Sarama, Library::Other]);
        libraries.learn("shop", Library::FranzGo);
        assert_eq!(libraries.of("shop", 0), Library::FranzGo);
    }

    #[test]
    fn a_library_is_known_by_any_version_of_its_first_request() {
        let newest = b"\0\x12\0\x05\0\0\0\x01\0\x04shop\0\x04kgo\x021\0\xff\xff\xff\xff\0";
        assert_eq!(Library::of_request(newest), Some(("shop", Library::FranzGo)));
        assert_eq!(Library::of_request(&newest[..17]), Some(("shop", Library::Other)));
        assert_eq!(Library::of_request(&newest[..12]), None);
        assert_eq!(Library::of_request(b"\0\x12\0\x02\0\0\0\x01\xff\xff"), Some(("", Library::KafkaJs)));
    }
}
