//! Tests for the dispatch of incoming frames and link events, and for peer addresses.

use super::*;

#[derive(Default)]
struct EventRecorder(Mutex<Vec<String>>);

impl EventRecorder {
    fn take(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock())
    }

    fn record(&self, event: String) {
        self.0.lock().push(event);
    }
}

impl FrameHandler for EventRecorder {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        self.record(format!("{} from {}", frame.kind.name(), from.id));
    }
}

impl LinkWatcher for EventRecorder {
    fn link_changed(&self, peer: BrokerId, link: LinkEvent) {
        self.record(format!("{link:?} {peer}"));
    }
}

fn peer(id: i32) -> PeerIdentity {
    PeerIdentity { id: BrokerId(id), incarnation: [1; 16], directory_id: [2; 16] }
}

fn open() -> Arc<Peers> {
    let local = LocalPeer { identity: peer(1), cluster_id: None, address: None };
    let runtime = Handle::current();
    Peers::open(alone(), local, runtime.clone(), runtime, Clock::start(), 0)
}

fn frame(kind: FrameKind) -> Frame {
    Frame::new(kind, 0, Vec::new())
}

#[tokio::test]
async fn frames_go_to_the_handler_of_their_kind() {
    let peers = open();
    let (quorum, forward) = (Arc::new(EventRecorder::default()), Arc::new(EventRecorder::default()));
    peers.register_handler(FrameKind::ForwardReply, Arc::downgrade(&forward) as Weak<dyn FrameHandler>);
    peers.register_handler(FrameKind::Quorum, Arc::downgrade(&quorum) as Weak<dyn FrameHandler>);
    peers.dispatcher.on_frame(&peer(2), TrafficClass::Control, frame(FrameKind::Quorum));
    peers.dispatcher.on_frame(&peer(3), TrafficClass::Bulk, frame(FrameKind::ForwardReply));
    assert_eq!(quorum.take(), ["quorum from 2"]);
    assert_eq!(forward.take(), ["forward_reply from 3"]);
}

#[tokio::test]
async fn frames_without_a_handler_are_counted() {
    let peers = open();
    let dropped = Arc::new(EventRecorder::default());
    peers.register_handler(FrameKind::Quorum, Arc::downgrade(&dropped) as Weak<dyn FrameHandler>);
    drop(dropped);
    peers.dispatcher.on_frame(&peer(2), TrafficClass::Control, frame(FrameKind::Quorum));
    peers.dispatcher.on_frame(&peer(2), TrafficClass::Bulk, frame(FrameKind::Forward));
    assert_eq!(peers.unhandled(), 2);
}

#[tokio::test]
async fn every_watcher_receives_link_events() {
    let peers = open();
    let watchers = [Arc::new(EventRecorder::default()), Arc::new(EventRecorder::default())];
    for watcher in &watchers {
        peers.watch_links(Arc::downgrade(watcher) as Weak<dyn LinkWatcher>);
    }
    peers.dispatcher.on_link_event(BrokerId(2), LinkEvent::Reset);
    for watcher in watchers {
        assert_eq!(watcher.take(), ["Reset 2"]);
    }
}

/// A fake transport that records every address update.
#[derive(Default)]
struct AddressRecorder(Mutex<Vec<String>>);

impl PeerTransport for AddressRecorder {
    fn try_send(&self, _to: BrokerId, _class: TrafficClass, _frame: Frame) -> Result<(), SendError> {
        Err(SendError::NotConnected)
    }

    fn set_address(&self, peer: BrokerId, address: Option<PeerAddress>) {
        let host = address.map_or_else(|| "nowhere".to_owned(), |address| address.host);
        self.0.lock().push(format!("{peer} {host}"));
    }

    fn set_cluster_id(&self, _cluster_id: &str) {}

    fn stop(&self) {}
}

#[tokio::test]
async fn a_removed_peer_falls_back_to_its_configured_address() {
    let recorder = Arc::new(AddressRecorder::default());
    let transport = recorder.clone();
    let local = LocalPeer { identity: peer(1), cluster_id: None, address: None };
    let runtime = Handle::current();
    let peers = Peers::open(Box::new(move |_| transport), local, runtime.clone(), runtime, Clock::start(), 0);
    let address = |host: &str| PeerAddress { host: host.to_owned(), port: 1 };
    peers.set_configured_address(BrokerId(2), address("configured"));
    peers.set_address(BrokerId(2), Some(address("registered")));
    peers.set_address(BrokerId(3), Some(address("registered")));
    peers.set_address(BrokerId(2), None);
    peers.set_address(BrokerId(3), None);
    let updates = std::mem::take(&mut *recorder.0.lock());
    assert_eq!(
        updates,
        ["2 configured", "2 registered", "3 registered", "2 nowhere", "2 configured", "3 nowhere"]
    );
}

#[tokio::test]
async fn a_standalone_node_reaches_no_peer() {
    let peers = open();
    peers.set_address(BrokerId(2), Some(PeerAddress { host: "127.0.0.1".into(), port: 1 }));
    assert_eq!(
        peers.send(BrokerId(2), TrafficClass::Bulk, frame(FrameKind::Forward)),
        Err(SendError::UnknownPeer)
    );
}
