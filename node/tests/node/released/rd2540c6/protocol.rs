//! Protocol types in the signatures of `highwater-client` that no earlier folder names.

use highwater_client::{
    ApiKey, Bytes, DecodeError, EncodeError, ErrorCode, Message, Request, Uuid, messages,
};
use highwater_protocol::field::{Field, Format};
use highwater_protocol::schema::{FieldSchema, Schema, Type, VersionRange};
use highwater_protocol::{Length, Reader, UuidError, Writer};

has_traits!(ApiKey: Copy + std::fmt::Debug + Ord + std::hash::Hash + std::fmt::Display + Send + Sync);

const _: &[ApiKey] = ApiKey::ALL;

const fn api_key_from_code(code: i16) -> Option<ApiKey> {
    ApiKey::from_code(code)
}

const fn api_key_name(it: ApiKey) -> &'static str {
    ApiKey::name(it)
}

const fn api_key_code(it: ApiKey) -> i16 {
    ApiKey::code(it)
}

const _: EncodeError = EncodeError;

has_traits!(ErrorCode: Copy + Ord + std::hash::Hash + Default + std::error::Error + Field + Send + Sync);

const _: &[ErrorCode] = ErrorCode::ALL;

const fn error_code_from_code(code: i16) -> Option<ErrorCode> {
    ErrorCode::from_code(code)
}

const fn error_code_name(it: ErrorCode) -> &'static str {
    ErrorCode::name(it)
}

const fn error_code_code(it: ErrorCode) -> i16 {
    ErrorCode::code(it)
}

const fn error_code_is_error(it: ErrorCode) -> bool {
    ErrorCode::is_error(it)
}

const fn error_code_is_coordinator_missing(it: ErrorCode) -> bool {
    ErrorCode::is_coordinator_missing(it)
}

const fn error_code_is_retriable(it: ErrorCode) -> bool {
    ErrorCode::is_retriable(it)
}

fn message_supertraits<This: Message>() {
    fn check<T: Field>() {}
    check::<This>();
}

const fn message_versions<This: Message>() -> VersionRange {
    This::VERSIONS
}

const fn message_flexible<This: Message>() -> VersionRange {
    This::FLEXIBLE
}

fn message_set_throttle_time_ms<This: Message>(it: &mut This, throttle_time_ms: i32) {
    This::set_throttle_time_ms(it, throttle_time_ms);
}

fn message_format<This: Message>(version: i16) -> Format {
    This::format(version)
}

fn message_decode<This: Message>(r: &mut Reader<'_>, version: i16) -> Result<This, DecodeError> {
    This::decode(r, version)
}

fn message_encode<This: Message>(it: &This, w: &mut Writer, version: i16) {
    This::encode(it, w, version);
}

fn message_from_bytes<This: Message>(bytes: &Bytes, version: i16) -> Result<This, DecodeError> {
    This::from_bytes(bytes, version)
}

fn message_to_bytes<This: Message>(it: &This, version: i16) -> Result<Bytes, EncodeError> {
    This::to_bytes(it, version)
}

fn message_from_versioned_bytes<This: Message>(bytes: &Bytes) -> Result<(This, i16), DecodeError> {
    This::from_versioned_bytes(bytes)
}

fn message_to_versioned_bytes<This: Message>(it: &This, version: i16) -> Result<Bytes, EncodeError> {
    This::to_versioned_bytes(it, version)
}

fn request_supertraits<This: Request>() {
    fn check<T: Message>() {}
    check::<This>();
}

const fn request_key<This: Request>() -> ApiKey {
    This::KEY
}

fn request_response_bounds<This: Request>() {
    fn check<T: Message>() {}
    check::<This::Response>();
}

has_traits!(Uuid: Field + std::str::FromStr<Err = UuidError>);

const _: Uuid = Uuid::ZERO;

fn field_supertraits<This: Field>() {
    fn check<T: Sized>() {}
    check::<This>();
}

const fn field_type<This: Field>() -> Type {
    This::TYPE
}

fn field_read<This: Field>(r: &mut Reader<'_>, format: Format) -> Result<This, DecodeError> {
    This::read(r, format)
}

fn field_write<This: Field>(it: &This, w: &mut Writer, format: Format) {
    This::write(it, w, format);
}

fn field_size_min<This: Field>(format: Format) -> usize {
    This::size_min(format)
}

has_traits!(VersionRange: Copy + std::fmt::Debug + Eq + Send + Sync);

fn version_range_shape(it: VersionRange) {
    let VersionRange { min, max } = it;
    let _: i16 = min;
    let _: i16 = max;
}

const _: VersionRange = VersionRange::ALL;

const _: VersionRange = VersionRange::NONE;

const fn version_range_new(min: i16, max: i16) -> VersionRange {
    VersionRange::new(min, max)
}

const fn version_range_contains(it: VersionRange, version: i16) -> bool {
    VersionRange::contains(it, version)
}

fn version_range_iter(it: VersionRange) -> impl DoubleEndedIterator<Item = i16> + Clone {
    VersionRange::iter(it)
}

has_traits!(Format: Copy + std::fmt::Debug + Eq + Send + Sync);

fn format_shape(it: Format) {
    let Format { version, flexible } = it;
    let _: i16 = version;
    let _: bool = flexible;
}

has_traits!(Reader<'static>: Clone + std::fmt::Debug + Send + Sync);

fn reader_new(frame: &Bytes) -> Reader<'_> {
    Reader::new(frame)
}

const fn reader_memory_max(len: usize) -> usize {
    Reader::memory_max(len)
}

fn reader_remaining(it: &Reader<'_>) -> usize {
    Reader::remaining(it)
}

fn reader_position(it: &Reader<'_>) -> usize {
    Reader::position(it)
}

fn reader_take<'a>(it: &mut Reader<'a>, n: usize) -> Result<&'a [u8], DecodeError> {
    Reader::take(it, n)
}

fn reader_take_shared(it: &mut Reader<'_>, n: usize) -> Result<Bytes, DecodeError> {
    Reader::take_shared(it, n)
}

fn reader_take_array<const N: usize>(it: &mut Reader<'_>) -> Result<[u8; N], DecodeError> {
    Reader::take_array(it)
}

fn reader_bool(it: &mut Reader<'_>) -> Result<bool, DecodeError> {
    Reader::bool(it)
}

fn reader_i8(it: &mut Reader<'_>) -> Result<i8, DecodeError> {
    Reader::i8(it)
}

fn reader_i16(it: &mut Reader<'_>) -> Result<i16, DecodeError> {
    Reader::i16(it)
}

fn reader_i32(it: &mut Reader<'_>) -> Result<i32, DecodeError> {
    Reader::i32(it)
}

fn reader_i64(it: &mut Reader<'_>) -> Result<i64, DecodeError> {
    Reader::i64(it)
}

fn reader_error_code(it: &mut Reader<'_>) -> Result<ErrorCode, DecodeError> {
    Reader::error_code(it)
}

fn reader_uvarint(it: &mut Reader<'_>) -> Result<u32, DecodeError> {
    Reader::uvarint(it)
}

fn reader_length(it: &mut Reader<'_>, kind: Length) -> Result<Option<usize>, DecodeError> {
    Reader::length(it, kind)
}

fn reader_text<'a>(it: &mut Reader<'a>, n: usize) -> Result<&'a str, DecodeError> {
    Reader::text(it, n)
}

fn reader_tagged_fields<'a>(
    it: &mut Reader<'a>,
    known: impl FnMut(u32, &mut Reader<'a>) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    Reader::tagged_fields(it, known)
}

fn reader_skip_tagged_fields(it: &mut Reader<'_>) -> Result<(), DecodeError> {
    Reader::skip_tagged_fields(it)
}

has_traits!(Writer: std::fmt::Debug + Default + Send + Sync);

fn writer_new() -> Writer {
    Writer::new()
}

fn writer_with_capacity(n: usize) -> Writer {
    Writer::with_capacity(n)
}

fn writer_finish(it: Writer) -> Result<Bytes, EncodeError> {
    Writer::finish(it)
}

fn writer_len(it: &Writer) -> usize {
    Writer::len(it)
}

fn writer_is_empty(it: &Writer) -> bool {
    Writer::is_empty(it)
}

fn writer_put(it: &mut Writer, bytes: &[u8]) {
    Writer::put(it, bytes);
}

fn writer_put_i8(it: &mut Writer, value: i8) {
    Writer::put_i8(it, value);
}

fn writer_put_i16(it: &mut Writer, value: i16) {
    Writer::put_i16(it, value);
}

fn writer_put_i32(it: &mut Writer, value: i32) {
    Writer::put_i32(it, value);
}

fn writer_put_i64(it: &mut Writer, value: i64) {
    Writer::put_i64(it, value);
}

fn writer_put_uvarint(it: &mut Writer, value: u32) {
    Writer::put_uvarint(it, value);
}

fn writer_put_length(it: &mut Writer, kind: Length, length: Option<usize>) {
    Writer::put_length(it, kind, length);
}

fn writer_put_tagged(it: &mut Writer, tag: u32, value: impl FnOnce(&mut Writer)) {
    Writer::put_tagged(it, tag, value);
}

has_traits!(UuidError: Copy + Eq + std::error::Error + Send + Sync);

const _: UuidError = UuidError;

has_traits!(Type: Copy + std::fmt::Debug + Send + Sync);

fn type_shape(it: Type) {
    match it {
        Type::Array(a) => drop::<&'static Type>(a),
        Type::Struct(a) => drop::<&'static Schema>(a),
        Type::Bool
        | Type::Int8
        | Type::Int16
        | Type::ErrorCode
        | Type::Uint16
        | Type::Int32
        | Type::Uint32
        | Type::Int64
        | Type::Float64
        | Type::Uuid
        | Type::String
        | Type::Bytes => {}
    }
}

has_traits!(Length: Copy + std::fmt::Debug + Eq + Send + Sync);

fn length_shape(it: Length) {
    match it {
        Length::Compact | Length::Short | Length::Int => {}
    }
}

has_traits!(Schema: Copy + std::fmt::Debug + Send + Sync);

fn schema_shape(it: Schema) {
    let Schema { name, fields } = it;
    let _: &'static str = name;
    let _: &'static [FieldSchema] = fields;
}

has_traits!(FieldSchema: Copy + std::fmt::Debug + Send + Sync);

fn field_schema_shape(it: FieldSchema) {
    let FieldSchema { name, ty, versions, nullable, tag } = it;
    let _: &'static str = name;
    let _: Type = ty;
    let _: VersionRange = versions;
    let _: VersionRange = nullable;
    let _: Option<(u32, VersionRange)> = tag;
}

fn streams_topology_topics(it: &messages::StreamsTopology) -> impl Iterator<Item = &String> {
    messages::StreamsTopology::topics(it)
}

const _: i8 = messages::StreamsStatus::MISSING_SOURCE_TOPICS;

const _: i8 = messages::StreamsStatus::INCORRECTLY_PARTITIONED_TOPICS;

const _: i8 = messages::StreamsStatus::MISSING_INTERNAL_TOPICS;

const _: i8 = messages::StreamsStatus::SHUTDOWN_APPLICATION;

const _: i8 = messages::StreamsStatus::ASSIGNMENT_DELAYED;
