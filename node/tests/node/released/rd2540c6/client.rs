//! Items of `highwater-client` and `highwater-security` that no earlier folder names.

use highwater_client::{
    BrokerId, ClientError, Codec, Compression, Consumer, DecodeError, Dial, EncodeError, FilePart, Isolation,
    Lane, LeaderEpoch, Login, Offset, PartitionIndex, ScramHash, Secret, SendError, Stream, TcpDial,
    Timestamp, TokenSource,
};
use highwater_security::{ConfigMap, SecurityProtocol};
use std::any::Any;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

fn consumer_unreadable<D: Dial>(it: &Consumer<D>) -> Option<(&Lane, Duration)> {
    Consumer::unreadable(it)
}

has_traits!(ClientError: From<io::Error> + From<DecodeError> + From<EncodeError>);

fn token_source_supertraits<This: TokenSource>() {
    fn check<T: std::fmt::Debug + Send + Sync>() {}
    check::<This>();
}

fn token_source_token<This: TokenSource>(
    it: Arc<This>,
) -> Pin<Box<dyn Future<Output = Result<String, String>> + Send>> {
    This::token(it)
}

has_traits!(SendError: From<ClientError>);

fn file_part_supertraits<This: FilePart>() {
    fn check<T: Any + Send + Sync>() {}
    check::<This>();
}

fn file_part_len<This: FilePart>(it: &This) -> u64 {
    This::len(it)
}

fn file_part_is_empty<This: FilePart>(it: &This) -> bool {
    This::is_empty(it)
}

fn file_part_read_at<This: FilePart>(it: &This, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
    This::read_at(it, pos, buf)
}

fn file_part_poll_read_at<This: FilePart>(
    it: &This,
    cx: &mut Context<'_>,
    pos: u64,
    buf: &mut [u8],
) -> Poll<io::Result<usize>> {
    This::poll_read_at(it, cx, pos, buf)
}

/// Implements only the required methods, so it stops compiling if `FilePart` requires another one.
#[derive(Debug)]
struct CustomFilePart;

impl FilePart for CustomFilePart {
    fn len(&self) -> u64 {
        unreachable!()
    }

    fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<usize> {
        unreachable!()
    }
}

fn stream_supertraits<This: Stream>() {
    fn check<T: AsyncRead + AsyncWrite + Unpin + Send + 'static>() {}
    check::<This>();
}

fn stream_adopted<This: Stream>(it: This) -> io::Result<This> {
    This::adopted(it)
}

fn stream_poll_handshake<This: Stream>(
    it: &mut This,
    cx: &mut Context<'_>,
) -> Poll<io::Result<Option<String>>> {
    This::poll_handshake(it, cx)
}

fn stream_read_now<This: Stream>(it: &mut This, buf: &mut [u8]) -> io::Result<usize> {
    This::read_now(it, buf)
}

fn stream_release<This: Stream>(it: &mut This) {
    This::release(it);
}

fn stream_sends_files<This: Stream>(it: &This, part: &dyn FilePart) -> bool {
    This::sends_files(it, part)
}

fn stream_poll_send_file<This: Stream>(
    it: Pin<&mut This>,
    cx: &mut Context<'_>,
    part: &dyn FilePart,
    pos: u64,
    len: u64,
) -> Poll<io::Result<usize>> {
    This::poll_send_file(it, cx, part, pos, len)
}

fn stream_poll_write_before_file<This: Stream>(
    it: Pin<&mut This>,
    cx: &mut Context<'_>,
    buf: &[u8],
) -> Poll<io::Result<usize>> {
    This::poll_write_before_file(it, cx, buf)
}

has_traits!(Compression: From<Codec>);

has_traits!(BrokerId: Default + serde::Serialize + serde::de::DeserializeOwned);

has_traits!(LeaderEpoch: Default + serde::Serialize + serde::de::DeserializeOwned);

const _: LeaderEpoch = LeaderEpoch::NONE;

const fn leader_epoch_next(it: LeaderEpoch) -> LeaderEpoch {
    LeaderEpoch::next(it)
}

has_traits!(Offset: Default + serde::Serialize + serde::de::DeserializeOwned);

const _: Offset = Offset::ZERO;

const fn offset_plus(it: Offset, n: i64) -> Offset {
    Offset::plus(it, n)
}

has_traits!(PartitionIndex: Default + serde::Serialize + serde::de::DeserializeOwned);

const fn isolation_level(it: Isolation) -> i8 {
    Isolation::level(it)
}

has_traits!(Secret: for<'a> From<&'a str>);

const _: [ScramHash; 2] = ScramHash::ALL;

fn hash_of_code(code: i8) -> Option<ScramHash> {
    ScramHash::of_code(code)
}

fn hash_bytes(it: ScramHash) -> usize {
    ScramHash::bytes(it)
}

fn hash_salted_password(it: ScramHash, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
    ScramHash::salted_password(it, password, salt, iterations)
}

const _: Timestamp = Timestamp::NONE;

const _: Timestamp = highwater_client::offsets::LATEST;

const _: Timestamp = highwater_client::offsets::EARLIEST;

fn dial_supertraits<This: Dial>() {
    fn check<T: Send + Sync + 'static>() {}
    check::<This>();
}

fn dial_stream_bounds<This: Dial>() {
    fn check<T: Stream>() {}
    check::<This::Stream>();
}

fn dial_dial<This: Dial>(
    it: &This,
    host: &str,
    port: u16,
) -> impl Future<Output = io::Result<This::Stream>> + Send {
    This::dial(it, host, port)
}

fn dial_login<This: Dial>(it: &This) -> Option<&Login> {
    This::login(it)
}

has_traits!(TcpDial: Dial);

const _: &[&str] = highwater_security::CLIENT_SETTINGS;

fn config_map_shape(it: ConfigMap) -> BTreeMap<String, String> {
    it
}

fn security_protocol_of(name: &str) -> Result<SecurityProtocol, String> {
    SecurityProtocol::of(name)
}

fn security_protocol_of_listener(map: &str, listener: &str) -> Result<SecurityProtocol, String> {
    SecurityProtocol::of_listener(map, listener)
}
