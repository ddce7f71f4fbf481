//! Decodes frames captured between real clients and Apache Kafka, and checks that encoding them again yields
//! the same bytes.

use crate::common::{MessageCodec, codecs};
use bytes::Bytes;
use highwater_protocol::messages::ApiVersionsRequest;
use highwater_protocol::{
    ApiKey, ErrorCode, IncomingRequest, Length, Reader, RequestError, api_versions_unsupported,
    decode_response,
};

const CLIENTS: [(&str, &str); 7] = [
    ("aiokafka", include_str!("golden_frames/aiokafka.txt")),
    ("franz-go", include_str!("golden_frames/franz-go.txt")),
    ("java", include_str!("golden_frames/java.txt")),
    ("kafka-python", include_str!("golden_frames/kafka-python.txt")),
    ("kafkajs", include_str!("golden_frames/kafkajs.txt")),
    ("librdkafka", include_str!("golden_frames/librdkafka.txt")),
    ("sarama", include_str!("golden_frames/sarama.txt")),
];

/// A captured request or response frame without its length prefix, parsed from one line of a file in
/// `golden_frames/`.
struct GoldenFrame {
    label: String,
    key: ApiKey,
    version: i16,
    is_request: bool,
    frame: Bytes,
}

impl GoldenFrame {
    fn parse(client: &str, line: &str) -> Self {
        let [api, version, direction, hex] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("expected four fields: {line}")
        };
        let byte = |i| u8::from_str_radix(&hex[i..i + 2], 16).expect("hexadecimal digits");
        Self {
            label: format!("{client}: {api} {version} {direction}"),
            key: *ApiKey::ALL.iter().find(|key| key.name() == api).expect("a Kafka API name"),
            version: version.parse().expect("a version"),
            is_request: direction == "request",
            frame: (0..hex.len()).step_by(2).map(byte).collect(),
        }
    }

    fn codec<'a>(&self, codecs: &'a [MessageCodec]) -> &'a MessageCodec {
        let is_match = |c: &&MessageCodec| c.key == Some(self.key) && c.is_request == self.is_request;
        codecs.iter().find(is_match).expect("every golden message is declared")
    }

    /// Returns the number of bytes that should remain after this frame is decoded: 0, except for one quirk of
    /// librdkafka.
    ///
    /// librdkafka 2.16.0 encodes the null topic array of a Metadata request as four zero bytes instead of one.
    /// By chance these decode as intended: null topics, two flags and no tagged fields. The last three bytes of
    /// the request remain unread. Kafka accepts such a request.
    fn expected_trailing_bytes(&self) -> usize {
        let all_topics = self.key == ApiKey::Metadata && self.frame.ends_with(&[0, 0, 0, 0, 1, 0, 0]);
        if self.is_request && self.version == 13 && all_topics { 3 } else { 0 }
    }

    /// Returns the frame's body, after skipping the header as KIP-482 and KIP-511 define it.
    fn body(&self, codec: &MessageCodec) -> Bytes {
        let flexible = codec.flexible.contains(self.version);
        let mut r = Reader::new(&self.frame);
        if self.is_request {
            assert_eq!((r.i16(), r.i16()), (Ok(self.key.code()), Ok(self.version)), "{}", self.label);
            r.take(4).unwrap();
            let client_id = r.length(Length::Short).unwrap().unwrap_or(0);
            r.take(client_id).unwrap();
        } else {
            r.take(4).unwrap();
        }
        if flexible && (self.is_request || self.key != ApiKey::ApiVersions) {
            r.skip_tagged_fields().unwrap();
        }
        self.frame.slice(r.position()..)
    }
}

/// Returns all frames captured from real clients and Kafka, except those of ApiVersions version 5. franz-go
/// tries that version first, and neither Highwater nor Kafka 4.3.1 supports it.
fn golden_frames() -> impl Iterator<Item = GoldenFrame> {
    all_golden_frames().filter(|golden| (golden.key, golden.version) != (ApiKey::ApiVersions, 5))
}

fn all_golden_frames() -> impl Iterator<Item = GoldenFrame> {
    CLIENTS.into_iter().flat_map(|(client, text)| {
        text.lines().filter(|line| !line.starts_with('#')).map(move |line| GoldenFrame::parse(client, line))
    })
}

#[test]
fn captured_frames_round_trip_byte_for_byte() {
    let codecs = codecs();
    let mut frame_count = 0;
    for golden in golden_frames() {
        let codec = golden.codec(&codecs);
        let body = golden.body(codec);
        let reencoded =
            (codec.reencode)(&body, golden.version).unwrap_or_else(|e| panic!("{}: {e}", golden.label));
        assert_eq!(reencoded.trailing_bytes, golden.expected_trailing_bytes(), "{}", golden.label);
        assert_eq!(
            reencoded.bytes,
            body[..body.len() - golden.expected_trailing_bytes()],
            "{}",
            golden.label
        );
        frame_count += 1;
    }
    assert!(frame_count > 300, "only {frame_count} golden frames");
}

#[test]
fn captured_requests_of_served_apis_are_decoded() {
    let is_served =
        |golden: &GoldenFrame| highwater_protocol::Api::for_key(golden.key).unwrap().advertised.is_some();
    for golden in golden_frames().filter(|golden| golden.is_request && is_served(golden)) {
        let incoming =
            IncomingRequest::decode(&golden.frame).unwrap_or_else(|e| panic!("{}: {e}", golden.label));
        assert_eq!((incoming.header.key, incoming.header.version), (golden.key, golden.version));
        assert_eq!(incoming.body.key(), golden.key);
        assert_eq!(incoming.trailing_bytes, golden.expected_trailing_bytes(), "{}", golden.label);
    }
}

#[test]
fn an_unknown_version_of_api_versions_is_handled_as_in_kafka() {
    let too_new = |is_request| {
        all_golden_frames()
            .find(|g| (g.key, g.version, g.is_request) == (ApiKey::ApiVersions, 5, is_request))
            .expect("franz-go starts with version 5")
    };
    let Err(RequestError::UnsupportedApiVersions { correlation_id }) =
        IncomingRequest::decode(&too_new(true).frame)
    else {
        panic!("version 5 is not served")
    };
    let encoded = api_versions_unsupported(correlation_id).slice(4..);
    for frame in [encoded, too_new(false).frame] {
        let (_, response) = decode_response::<ApiVersionsRequest>(&frame, 0).unwrap();
        assert_eq!(response.error_code, ErrorCode::UnsupportedVersion);
        let listed = response.api_keys.iter().any(|api| api.api_key == ApiKey::ApiVersions.code());
        assert!(listed, "a client must find a version of ApiVersions to retry with");
    }
}
