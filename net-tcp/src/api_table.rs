//! The Kafka APIs and versions that a server supports, and how it advertises them in ApiVersions responses.

use bytes::{BufMut, Bytes, BytesMut};
use highwater_protocol::API_TABLE;
use highwater_protocol::messages::EXTENSION_API_KEYS;

/// The supported and advertised versions of one Kafka API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiRange {
    /// The numeric key of the Kafka API.
    pub api_key: i16,
    /// The lowest version of the API that the server supports.
    pub version_min: i16,
    /// The highest version of the API that the server supports and advertises.
    pub version_max: i16,
    /// The lowest version advertised in ApiVersions. It is below `version_min` only for Produce, because old
    /// librdkafka versions use that value to detect compression support (KAFKA-18659).
    pub advertised_min: i16,
    /// The first version that uses the flexible request header (KIP-482). Greater than `version_max` if no
    /// version does.
    pub flexible_min: i16,
}

/// The Kafka APIs that a server supports, with at most one version range per API key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiTable {
    ranges: Vec<ApiRange>,
}

/// The API key of ApiVersions, the only API for which an unsupported version receives a response instead of
/// closing the connection (KIP-511).
pub(crate) const API_VERSIONS: i16 = 18;
const UNSUPPORTED_VERSION: i16 = 35;

impl ApiTable {
    /// Creates a table from the version ranges of the supported APIs.
    ///
    /// # Panics
    /// If a key occurs twice.
    pub fn new(ranges: impl IntoIterator<Item = ApiRange>) -> Self {
        let mut ranges: Vec<ApiRange> = ranges.into_iter().collect();
        ranges.sort_by_key(|range| range.api_key);
        assert!(ranges.windows(2).all(|pair| pair[0].api_key < pair[1].api_key), "an api key occurs twice");
        Self { ranges }
    }

    /// Returns the table of all APIs that the protocol crate declares as advertised.
    pub fn served() -> Self {
        Self::new(API_TABLE.iter().filter_map(|api| {
            Some(ApiRange {
                api_key: api.key.code(),
                version_min: api.versions.min,
                version_max: api.versions.max,
                advertised_min: api.advertised?.min,
                flexible_min: if api.flexible.min <= api.flexible.max { api.flexible.min } else { i16::MAX },
            })
        }))
    }

    /// Returns all version ranges, sorted by API key, for the ApiVersions response.
    pub fn ranges(&self) -> &[ApiRange] {
        &self.ranges
    }

    /// Returns the version range of `api_key`, or `None` if the API is not supported.
    pub fn range(&self, api_key: i16) -> Option<&ApiRange> {
        self.ranges
            .binary_search_by_key(&api_key, |range| range.api_key)
            .ok()
            .map(|index| &self.ranges[index])
    }

    /// Returns the version range of `api_key` if it includes `api_version`.
    pub(crate) fn supported_range(&self, api_key: i16, api_version: i16) -> Option<&ApiRange> {
        self.range(api_key).filter(|range| (range.version_min..=range.version_max).contains(&api_version))
    }

    /// Encodes the response to an ApiVersions request with an unsupported version. It is a version 0 response
    /// that lists the supported Kafka APIs, so that the client can retry with another version (KIP-511).
    pub(crate) fn unsupported_version_response(&self, correlation_id: i32) -> Bytes {
        // Highwater's own APIs are advertised only to Highwater's own clients.
        let listed =
            Vec::from_iter(self.ranges.iter().filter(|range| !EXTENSION_API_KEYS.contains(&range.api_key)));
        let mut response = BytesMut::with_capacity(10 + 6 * listed.len());
        response.put_i32(correlation_id);
        response.put_i16(UNSUPPORTED_VERSION);
        response.put_i32(i32::try_from(listed.len()).expect("one range per 16-bit key"));
        for range in listed {
            response.put_i16(range.api_key);
            response.put_i16(range.advertised_min);
            response.put_i16(range.version_max);
        }
        response.freeze()
    }
}
