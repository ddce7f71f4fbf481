//! Items of the embedded broker that no earlier folder names.

use highwater::clock::Clock;
use highwater::controller::{InitialController, InitialControllerError};
use highwater::meta_store::{MetaStore, MetaStoreError};
use highwater::node::OpenMetaStore;
use highwater::peers::{MoveDoor, OpenPeers, PeersSetup};
use highwater::platform::SendfileListen;
use highwater_client::{Stream, Timestamp};
use highwater_core::ids::DirectoryId;
use highwater_core::time::{Instant, Now};
use highwater_core::transport::{PeerAddress, PeerTransport};
use highwater_net_tcp::{Listen, TcpListen};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::ops::{Add, Sub};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

has_traits!(TcpListen: Listen);

has_traits!(SendfileListen: std::fmt::Debug + Listen + Send + Sync);

fn sendfile_listen_shape(it: SendfileListen) {
    let SendfileListen(inner) = it;
    let _: TcpListen = inner;
}

fn listen_supertraits<This: Listen>() {
    fn check<T: Send + 'static>() {}
    check::<This>();
}

fn listen_stream_bounds<This: Listen>() {
    fn check<T: Stream>() {}
    check::<This::Stream>();
}

fn listen_accept<This: Listen>(
    it: &mut This,
) -> impl Future<Output = io::Result<(This::Stream, SocketAddr)>> + Send {
    This::accept(it)
}

fn listen_local_addr<This: Listen>(it: &This) -> io::Result<SocketAddr> {
    This::local_addr(it)
}

/// Implements only the required methods, so it stops compiling if `Listen` requires another one.
#[derive(Debug)]
struct CustomListen;

impl Listen for CustomListen {
    type Stream = tokio::io::DuplexStream;

    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Stream, SocketAddr)>> + Send {
        std::future::pending()
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        unreachable!()
    }
}

has_traits!(InitialController: std::str::FromStr<Err = InitialControllerError>);

fn initial_controller_address(it: &InitialController) -> PeerAddress {
    InitialController::address(it)
}

fn initial_controller_split(text: &str) -> Result<Vec<InitialController>, InitialControllerError> {
    InitialController::split(text)
}

fn initial_controller_join(controllers: &[InitialController]) -> String {
    InitialController::join(controllers)
}

fn open_meta_store_shape(
    it: OpenMetaStore,
) -> Box<dyn FnOnce(&Path) -> Result<Arc<dyn MetaStore>, MetaStoreError> + Send> {
    it
}

fn open_peers_shape(it: OpenPeers) -> Box<dyn FnOnce(PeersSetup) -> Arc<dyn PeerTransport> + Send> {
    it
}

fn move_door_shape(it: MoveDoor) -> Box<dyn FnMut(&PeerAddress) -> std::io::Result<()> + Send> {
    it
}

has_traits!(Clock: Clone + std::fmt::Debug + Send + Sync);

fn clock_start() -> Clock {
    Clock::start()
}

const fn clock_started(it: &Clock) -> tokio::time::Instant {
    Clock::started(it)
}

fn clock_skipped(it: &Clock) -> Duration {
    Clock::skipped(it)
}

fn clock_now(it: &Clock) -> Now {
    Clock::now(it)
}

fn clock_mono(it: &Clock) -> Instant {
    Clock::mono(it)
}

fn clock_timestamp(it: &Clock) -> Timestamp {
    Clock::timestamp(it)
}

fn clock_wall() -> Timestamp {
    Clock::wall()
}

fn clock_deadline(it: &Clock, at: Instant) -> tokio::time::Instant {
    Clock::deadline(it, at)
}

async fn clock_sleep_until(it: &Clock, at: Instant) {
    Clock::sleep_until(it, at).await;
}

async fn clock_sleep(it: &Clock, time: Duration) {
    Clock::sleep(it, time).await;
}

async fn clock_before<T>(it: &Clock, deadline: Option<Instant>, work: impl Future<Output = T>) -> Option<T> {
    Clock::before(it, deadline, work).await
}

has_traits!(DirectoryId: Copy + Default + Ord + std::hash::Hash + serde::Serialize + serde::de::DeserializeOwned + std::fmt::Debug + std::fmt::Display + Send + Sync);

fn directory_id_shape(it: DirectoryId) {
    let DirectoryId(inner) = it;
    let _: [u8; 16] = inner;
}

const _: DirectoryId = DirectoryId::UNKNOWN;

has_traits!(Now: Copy + std::fmt::Debug + Default + Eq + Send + Sync);

fn now_shape(it: Now) {
    let Now { mono, wall } = it;
    let _: Instant = mono;
    let _: Timestamp = wall;
}

has_traits!(Instant: Copy + std::fmt::Debug + Default + Ord + std::hash::Hash + Add<Duration> + Sub<Duration> + Send + Sync);

const _: Instant = Instant::ZERO;

const fn instant_from_nanos(nanos: u64) -> Instant {
    Instant::from_nanos(nanos)
}

const fn instant_as_nanos(it: Instant) -> u64 {
    Instant::as_nanos(it)
}

const fn instant_since(it: Instant, earlier: Instant) -> Duration {
    Instant::since(it, earlier)
}
