//! The types in the client's signatures, by the paths that they had.

use bytes::Bytes;
use highwater_core::batch::{Codec, Compression, Header};
use highwater_core::client::consumer::Position;
use highwater_core::client::producer::{DeliveryError, FailureCause, Lane, NewRecord, Settings};
use highwater_core::client::share::{AcknowledgeType, Delivery, LostAcknowledgement, SharedRecord};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex};
use highwater_core::replica::Isolation;
use highwater_core::security::scram::Hash;
use highwater_core::security::{Secret, SecurityProtocol};
use highwater_core::share::FailureReason;
use highwater_core::time::Timestamp;
use highwater_protocol::messages::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use highwater_protocol::{ApiKey, DecodeError, EncodeError, ErrorCode, Uuid};
use std::sync::Arc;
use std::time::Duration;

has_traits!(BrokerId: Copy + std::fmt::Debug + std::fmt::Display + Ord + std::hash::Hash + Send + Sync);
has_traits!(LeaderEpoch: Copy + std::fmt::Debug + std::fmt::Display + Ord + std::hash::Hash + Send + Sync);
has_traits!(Offset: Copy + std::fmt::Debug + std::fmt::Display + Ord + std::hash::Hash + Send + Sync);
has_traits!(PartitionIndex: Copy + std::fmt::Debug + std::fmt::Display + Ord + std::hash::Hash + Send + Sync);

fn numbers(it: (BrokerId, LeaderEpoch, Offset, PartitionIndex)) -> (i32, i32, i64, i32) {
    (it.0.0, it.1.0, it.2.plus(1).0, it.3.0)
}

// Too many to list. A new variant breaks a program that lists them all.
const _: () = assert!(ErrorCode::ALL.len() == 135 && ApiKey::ALL.len() == 89);

has_traits!(Codec: Copy + std::fmt::Debug + Default + Ord + Send + Sync);

fn codec_shape(it: Codec) {
    match it {
        Codec::None | Codec::Gzip | Codec::Snappy | Codec::Lz4 | Codec::Zstd => {}
    }
}

const fn codec_from_id(id: i16) -> Result<Codec, i16> {
    Codec::from_id(id)
}

const fn codec_id(it: Codec) -> i16 {
    Codec::id(it)
}

const fn codec_name(it: Codec) -> &'static str {
    Codec::name(it)
}

has_traits!(Compression: Copy + std::fmt::Debug + Default + Eq + Send + Sync);

fn compression_shape(it: Compression) {
    let Compression { codec, level } = it;
    let _: Codec = codec;
    let _: Option<i32> = level;
}

has_traits!(Header: Clone + std::fmt::Debug + Eq + Send + Sync);

fn header_shape(it: Header) {
    let Header { key, value } = it;
    let _: Bytes = key;
    let _: Option<Bytes> = value;
}

has_traits!(Position: Copy + std::fmt::Debug + Eq + Send + Sync);

fn position_shape(it: Position) {
    let Position { offset, leader_epoch } = it;
    let _: Offset = offset;
    let _: LeaderEpoch = leader_epoch;
}

has_traits!(Settings: Copy + std::fmt::Debug + Default + Send + Sync);

fn settings_shape(it: Settings) {
    let Settings {
        batch_bytes_max,
        linger,
        in_flight_max,
        delivery_max,
        retry_backoff,
        compression,
        stops_at_failure,
    } = it;
    let _: usize = batch_bytes_max;
    let _: Duration = linger;
    let _: usize = in_flight_max;
    let _: Duration = delivery_max;
    let _: Duration = retry_backoff;
    let _: Compression = compression;
    let _: bool = stops_at_failure;
}

has_traits!(NewRecord: Clone + std::fmt::Debug + Default + Eq + Send + Sync);

fn new_record_shape(it: NewRecord) {
    let NewRecord { timestamp, key, value, headers } = it;
    let _: Timestamp = timestamp;
    let _: Option<Bytes> = key;
    let _: Option<Bytes> = value;
    let _: Vec<Header> = headers;
}

fn new_record_size_bytes(it: &NewRecord) -> usize {
    NewRecord::size_bytes(it)
}

has_traits!(Lane: Clone + std::fmt::Debug + Ord + Send + Sync);

fn lane_shape(it: Lane) {
    let Lane { topic, partition } = it;
    let _: Arc<str> = topic;
    let _: PartitionIndex = partition;
}

has_traits!(DeliveryError: Clone + std::fmt::Debug + Eq + Send + Sync);

fn delivery_error_shape(it: DeliveryError) {
    let DeliveryError { cause, may_be_appended, message, is_at_fault } = it;
    let _: FailureCause = cause;
    let _: bool = may_be_appended;
    let _: Option<Arc<str>> = message;
    let _: bool = is_at_fault;
}

has_traits!(FailureCause: Copy + std::fmt::Debug + Eq + Send + Sync);

fn failure_cause_shape(it: FailureCause) {
    match it {
        FailureCause::Refused(a) => drop::<ErrorCode>(a),
        FailureCause::TimedOut | FailureCause::Abandoned => {}
    }
}

has_traits!(AcknowledgeType: Copy + std::fmt::Debug + Eq + Send + Sync);

fn acknowledge_type_shape(it: AcknowledgeType) {
    match it {
        AcknowledgeType::Accept
        | AcknowledgeType::Release
        | AcknowledgeType::Reject
        | AcknowledgeType::Renew => {}
    }
}

has_traits!(Delivery: Copy + std::fmt::Debug + Default + Ord + Send + Sync);

const fn delivery_number(it: &Delivery) -> u64 {
    Delivery::number(it)
}

has_traits!(SharedRecord: Clone + std::fmt::Debug + Eq + Send + Sync);

fn shared_record_shape(it: SharedRecord) {
    let SharedRecord { lane, offset, timestamp, key, value, headers, delivery_count, delivery } = it;
    let _: Lane = lane;
    let _: Offset = offset;
    let _: Timestamp = timestamp;
    let _: Option<Bytes> = key;
    let _: Option<Bytes> = value;
    let _: Vec<Header> = headers;
    let _: u16 = delivery_count;
    let _: Delivery = delivery;
}

has_traits!(LostAcknowledgement: Clone + std::fmt::Debug + Eq + Send + Sync);

fn lost_acknowledgement_shape(it: LostAcknowledgement) {
    let LostAcknowledgement { lane, first, last, error } = it;
    let _: Lane = lane;
    let _: Offset = first;
    let _: Offset = last;
    let _: ErrorCode = error;
}

has_traits!(Isolation: Copy + std::fmt::Debug + Default + Eq + Send + Sync);

fn isolation_shape(it: Isolation) {
    match it {
        Isolation::ReadUncommitted | Isolation::ReadCommitted => {}
    }
}

has_traits!(Hash: Copy + std::fmt::Debug + Ord + serde::Serialize + serde::de::DeserializeOwned + Send + Sync);

fn hash_shape(it: Hash) {
    match it {
        Hash::Sha256 | Hash::Sha512 => {}
    }
}

has_traits!(Secret: Clone + Default + Eq + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + Send + Sync);

fn secret_shape(it: Secret) {
    let Secret(inner) = it;
    let _: Vec<u8> = inner;
}

has_traits!(SecurityProtocol: Copy + std::fmt::Debug + Default + Eq + Send + Sync);

fn security_protocol_shape(it: SecurityProtocol) {
    let SecurityProtocol { has_tls, has_sasl } = it;
    let _: bool = has_tls;
    let _: bool = has_sasl;
}

has_traits!(FailureReason: Clone + std::fmt::Debug + Default + Eq + Send + Sync);

fn failure_reason_new(exit_code: Option<i32>, text: impl Into<String>) -> FailureReason {
    FailureReason::new(exit_code, text)
}

const fn failure_reason_exit_code(it: &FailureReason) -> Option<i32> {
    FailureReason::exit_code(it)
}

fn failure_reason_text(it: &FailureReason) -> &str {
    FailureReason::text(it)
}

const fn failure_reason_is_empty(it: &FailureReason) -> bool {
    FailureReason::is_empty(it)
}

has_traits!(Timestamp: Copy + std::fmt::Debug + Default + Ord + std::hash::Hash + serde::Serialize + serde::de::DeserializeOwned + Send + Sync);

fn timestamp_shape(it: Timestamp) {
    let Timestamp(inner) = it;
    let _: i64 = inner;
}

const fn timestamp_minus_ms(it: Timestamp, ms: i64) -> Timestamp {
    Timestamp::minus_ms(it, ms)
}

const fn timestamp_ms_since(it: Timestamp, earlier: Timestamp) -> i64 {
    Timestamp::ms_since(it, earlier)
}

has_traits!(MetadataResponse: Clone + std::fmt::Debug + PartialEq + Send + Sync);

fn metadata_response_shape(it: MetadataResponse) {
    let MetadataResponse {
        throttle_time_ms,
        brokers,
        cluster_id,
        controller_id,
        topics,
        cluster_authorized_operations,
        error_code,
        age_ms,
    } = it;
    let _: i32 = throttle_time_ms;
    let _: Vec<MetadataResponseBroker> = brokers;
    let _: Option<String> = cluster_id;
    let _: i32 = controller_id;
    let _: Vec<MetadataResponseTopic> = topics;
    let _: i32 = cluster_authorized_operations;
    let _: ErrorCode = error_code;
    let _: i64 = age_ms;
}

has_traits!(MetadataResponseBroker: Clone + std::fmt::Debug + PartialEq + Send + Sync);

fn metadata_response_broker_shape(it: MetadataResponseBroker) {
    let MetadataResponseBroker { node_id, host, port, rack } = it;
    let _: i32 = node_id;
    let _: String = host;
    let _: i32 = port;
    let _: Option<String> = rack;
}

has_traits!(MetadataResponseTopic: Clone + std::fmt::Debug + PartialEq + Send + Sync);

fn metadata_response_topic_shape(it: MetadataResponseTopic) {
    let MetadataResponseTopic {
        error_code,
        name,
        topic_id,
        is_internal,
        partitions,
        topic_authorized_operations,
    } = it;
    let _: ErrorCode = error_code;
    let _: Option<String> = name;
    let _: Uuid = topic_id;
    let _: bool = is_internal;
    let _: Vec<MetadataResponsePartition> = partitions;
    let _: i32 = topic_authorized_operations;
}

has_traits!(MetadataResponsePartition: Clone + std::fmt::Debug + PartialEq + Send + Sync);

fn metadata_response_partition_shape(it: MetadataResponsePartition) {
    let MetadataResponsePartition {
        error_code,
        partition_index,
        leader_id,
        leader_epoch,
        replica_nodes,
        isr_nodes,
        offline_replicas,
    } = it;
    let _: ErrorCode = error_code;
    let _: i32 = partition_index;
    let _: i32 = leader_id;
    let _: i32 = leader_epoch;
    let _: Vec<i32> = replica_nodes;
    let _: Vec<i32> = isr_nodes;
    let _: Vec<i32> = offline_replicas;
}

has_traits!(DecodeError: Copy + Eq + std::error::Error + Send + Sync);

fn decode_error_shape(it: DecodeError) {
    match it {
        DecodeError::Truncated
        | DecodeError::NullNotAllowed
        | DecodeError::NegativeLength
        | DecodeError::VarintTooLong
        | DecodeError::InvalidUtf8
        | DecodeError::TooLarge
        | DecodeError::UnsupportedVersion => {}
    }
}

has_traits!(EncodeError: Copy + Eq + std::error::Error + Send + Sync);

has_traits!(Uuid: Copy + Default + Ord + std::hash::Hash + std::fmt::Display + std::fmt::Debug + Send + Sync);

fn uuid_shape(it: Uuid) {
    let Uuid(inner) = it;
    let _: [u8; 16] = inner;
}

fn uuid_is_zero(it: Uuid) -> bool {
    Uuid::is_zero(it)
}
