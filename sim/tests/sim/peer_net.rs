//! Tests of the in-memory network between nodes: it applies the configured faults per link, and does so
//! deterministically.
#![cfg(madsim)]

use highwater_broker::peers::{FrameHandler, LinkWatcher, Peers};
use highwater_broker::runtime::clock::Clock;
use highwater_core::ids::BrokerId;
use highwater_core::transport::{
    Frame, FrameKind, LinkEvent, LocalPeer, PeerAddress, PeerIdentity, SendError, TrafficClass,
};
use highwater_sim::shared::rng::Rng;
use highwater_sim::whole::peer_net::{LinkFaults, PeerNet};
use madsim::runtime::Runtime;
use std::future::Future;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::sleep;

/// A node that records the frames and link events that it receives.
struct TestNode {
    id: BrokerId,
    peers: Arc<Peers>,
    recorder: Arc<EventRecorder>,
}

#[derive(Default)]
struct EventRecorder(Mutex<Vec<String>>);

impl FrameHandler for EventRecorder {
    fn received(&self, from: &PeerIdentity, frame: Frame) {
        let text = String::from_utf8_lossy(&frame.header).into_owned();
        self.0.lock().unwrap().push(format!("{}: {text}", from.id));
    }
}

impl LinkWatcher for EventRecorder {
    fn link_changed(&self, peer: BrokerId, link: LinkEvent) {
        self.0.lock().unwrap().push(format!("{peer} {link:?}"));
    }
}

impl TestNode {
    fn start(net: &Arc<PeerNet>, id: i32, incarnation: u8) -> Self {
        let identity =
            PeerIdentity { id: BrokerId(id), incarnation: [incarnation; 16], directory_id: [id as u8; 16] };
        let local = LocalPeer { identity, cluster_id: None, address: None };
        let peers = Peers::open(net.open(), local, Handle::current(), Handle::current(), Clock::start(), 0);
        let recorder = Arc::new(EventRecorder::default());
        peers.register_handler(FrameKind::Quorum, Arc::downgrade(&recorder) as Weak<dyn FrameHandler>);
        peers.watch_links(Arc::downgrade(&recorder) as Weak<dyn LinkWatcher>);
        Self { id: BrokerId(id), peers, recorder }
    }

    fn add_peer(&self, id: i32) {
        let address = PeerAddress { host: "anywhere".to_owned(), port: 1 };
        self.peers.set_address(BrokerId(id), Some(address));
    }

    fn send(&self, to: &Self, text: &str) -> Result<(), SendError> {
        let frame = Frame::new(FrameKind::Quorum, 0, text.as_bytes().to_vec());
        self.peers.send(to.id, TrafficClass::Control, frame)
    }

    /// Waits 50 ms of simulated time for in-flight frames to arrive, then returns the frames and link events
    /// that this node has received since the previous call.
    async fn take_events(&self) -> Vec<String> {
        sleep(Duration::from_millis(50)).await;
        std::mem::take(&mut *self.recorder.0.lock().unwrap())
    }
}

fn run<T: Send + 'static>(
    seed: u64,
    scenario: impl FnOnce(Rng) -> std::pin::Pin<Box<dyn Future<Output = T>>> + Send + 'static,
) -> T {
    let running = std::thread::spawn(move || {
        Runtime::with_seed_and_config(seed, madsim::Config::default()).block_on(scenario(Rng::new(seed)))
    });
    running.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

async fn connected_pair(net: &Arc<PeerNet>) -> (TestNode, TestNode) {
    let (one, two) = (TestNode::start(net, 1, 1), TestNode::start(net, 2, 1));
    one.add_peer(2);
    two.add_peer(1);
    one.take_events().await;
    two.take_events().await;
    (one, two)
}

#[test]
fn healthy_network_delivers_frames_in_order() {
    run(1, |rng| {
        Box::pin(async move {
            let net = PeerNet::new(rng, LinkFaults::default());
            let (one, two) = connected_pair(&net).await;
            let numbers: Vec<String> = (0..200).map(|number| format!("1: {number}")).collect();
            for number in 0..200 {
                one.send(&two, &number.to_string()).expect("the nodes are connected");
            }
            assert_eq!(two.take_events().await, numbers);
            one.send(&one, "to myself").expect("a node can send to itself");
            assert_eq!(one.take_events().await, ["1: to myself"]);
        })
    });
}

#[test]
fn link_partition_is_one_way_and_silent() {
    run(2, |rng| {
        Box::pin(async move {
            let net = PeerNet::new(rng, LinkFaults::default());
            let (one, two) = connected_pair(&net).await;
            net.block_link(one.id, two.id);
            one.send(&two, "lost").expect("the sender cannot detect the partition");
            two.send(&one, "heard").expect("the reverse direction works");
            assert_eq!(
                (one.take_events().await, two.take_events().await),
                (vec!["2: heard".to_owned()], Vec::new())
            );
            net.heal();
            one.send(&two, "heard").expect("the link is healed");
            assert_eq!(two.take_events().await, ["1: heard"]);
        })
    });
}

#[test]
fn frames_are_lost_duplicated_and_reordered_at_the_configured_rates() {
    let scenario = |rng: Rng| -> std::pin::Pin<Box<dyn Future<Output = Vec<String>>>> {
        Box::pin(async move {
            let net = PeerNet::new(rng, LinkFaults::default());
            let (one, two) = connected_pair(&net).await;
            let bad = LinkFaults {
                lost_permille: 200,
                duplicated_permille: 200,
                can_reorder: true,
                ..LinkFaults::default()
            };
            net.set_link_faults(one.id, two.id, bad);
            for number in 0..1000 {
                one.send(&two, &number.to_string()).expect("the nodes are connected");
            }
            two.take_events().await
        })
    };
    let events = run(3, scenario);
    let distinct: highwater_core::sorted::SortedSet<&String> = events.iter().collect();
    assert!((750..850).contains(&distinct.len()), "{} of 1000 arrived", distinct.len());
    let duplicated = events.len() - distinct.len();
    assert!((120..200).contains(&duplicated), "{duplicated} of about 800 arrived twice");
    let arrival_order: Vec<u32> = events.iter().map(|text| text[3..].parse().expect("a number")).collect();
    assert!(!arrival_order.is_sorted(), "some frames were reordered");
    assert_eq!(events, run(3, scenario), "and the same each time");
}

#[test]
fn crashed_peer_is_reported_and_can_reconnect() {
    run(4, |rng| {
        Box::pin(async move {
            let net = PeerNet::new(rng, LinkFaults::default());
            let (one, two) = connected_pair(&net).await;
            two.send(&one, "my last").expect("the nodes are connected");
            one.send(&two, "on its way").expect("the nodes are connected");
            net.crash(two.id);
            let events = one.take_events().await;
            assert_eq!(events.len(), 3, "{events:?}");
            assert!(events.contains(&"2: my last".to_owned()) && events.contains(&"2 Refused".to_owned()));
            assert_eq!(two.take_events().await, [""; 0], "frames in flight are lost");
            assert_eq!(one.send(&two, "?"), Err(SendError::NotConnected));
            assert_eq!(two.send(&one, "?"), Err(SendError::Stopped), "the node has crashed");
            let two = TestNode::start(&net, 2, 2);
            assert_eq!(one.take_events().await, ["2 Up"]);
            one.send(&two, "welcome").expect("the node has restarted");
            assert_eq!(two.take_events().await, ["1: welcome"]);
        })
    });
}

#[test]
fn peer_without_an_address_is_unreachable_until_it_connects() {
    run(5, |rng| {
        Box::pin(async move {
            let net = PeerNet::new(rng, LinkFaults::default());
            let (one, two) = (TestNode::start(&net, 1, 1), TestNode::start(&net, 2, 1));
            assert_eq!(one.send(&two, "?"), Err(SendError::UnknownPeer));
            two.add_peer(1);
            assert_eq!(one.take_events().await, ["2 Up"]);
            one.send(&two, "an answer").expect("the peer has connected");
            assert!(two.take_events().await.contains(&"1: an answer".to_owned()));
        })
    });
}
