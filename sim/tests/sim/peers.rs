//! Tests the production TCP connections between nodes on madsim's network. Nodes are killed, partitioned and
//! paused; they must reconnect, and runs must be deterministic.
#![cfg(madsim)]

use highwater_client::TcpDial;
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_core::transport::{
    Frame, FrameKind, LinkEvent, LocalPeer, PeerAddress, PeerHandler, PeerIdentity, PeerTransport,
    TrafficClass,
};
use highwater_net_tcp::peer::{PeerOptions, TcpPeers, TcpPeersConfig};
use highwater_net_tcp::{SocketOptions, TcpListen};
use madsim::net::NetSim;
use madsim::rand::Rng;
use madsim::runtime::{Handle, NodeHandle, Runtime};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::time::sleep;

const NODES: u8 = 3;
const PORT: u16 = 9192;

/// The frames and link events that the nodes of a run received, in order.
#[derive(Default)]
struct PeerTrace {
    lines: Vec<String>,
    /// The last sequence number received, keyed by receiver, sender (including its incarnation) and traffic
    /// class.
    last_sequences: SortedMap<(u8, PeerIdentity, TrafficClass), u64>,
    received_counts: SortedMap<(u8, BrokerId), u64>,
    links: SortedMap<(u8, BrokerId, String), u64>,
}

struct TraceRecorder {
    node: u8,
    trace: Arc<Mutex<PeerTrace>>,
}

impl PeerHandler for TraceRecorder {
    fn on_frame(&self, from: &PeerIdentity, class: TrafficClass, frame: Frame) {
        let number = u64::from_be_bytes(frame.header[..].try_into().expect("eight bytes were sent"));
        let mut trace = self.trace.lock().unwrap();
        let last = trace.last_sequences.insert((self.node, *from, class), number);
        assert!(last < Some(number), "{} received {number} from {from:?} after {last:?}", self.node);
        *trace.received_counts.entry((self.node, from.id)).or_default() += 1;
        trace.lines.push(format!("{} {} {class} {number}", self.node, from.id));
    }

    fn on_link_event(&self, peer: BrokerId, link: LinkEvent) {
        let mut trace = self.trace.lock().unwrap();
        *trace.links.entry((self.node, peer, format!("{link:?}"))).or_default() += 1;
        trace.lines.push(format!("{} {peer} {link:?}", self.node));
    }
}

fn ip(node: u8) -> IpAddr {
    IpAddr::from([10, 0, 1, node])
}

/// Runs a node that continuously sends numbered frames to all other nodes, until it is killed.
async fn run(node: u8, incarnation: u8, trace: Arc<Mutex<PeerTrace>>) {
    let recorder = Arc::new(TraceRecorder { node, trace });
    let address = SocketAddr::new(ip(node), PORT);
    let listener = TcpListen::bind(address, SocketOptions::default())
        .await
        .expect("the previous incarnation has released the port");
    let identity =
        PeerIdentity { id: BrokerId(node.into()), incarnation: [incarnation; 16], directory_id: [node; 16] };
    let runtime = tokio::runtime::Handle::current();
    let config = TcpPeersConfig {
        local: LocalPeer { identity, cluster_id: Some("c".to_owned()), address: None },
        handler: Arc::downgrade(&recorder) as Weak<dyn PeerHandler>,
        control: runtime.clone(),
        bulk: runtime,
        seed: node.into(),
        options: PeerOptions::default(),
        counters: Arc::default(),
    };
    let peers = TcpPeers::start(config, TcpDial::default(), Some(listener));
    let others: Vec<u8> = (1..=NODES).filter(|other| *other != node).collect();
    for other in &others {
        let peer_address = PeerAddress { host: ip(*other).to_string(), port: PORT };
        peers.set_address(BrokerId((*other).into()), Some(peer_address));
    }
    for number in 0..=u64::MAX {
        for other in &others {
            let class = TrafficClass::ALL[number as usize % 2];
            let frame = Frame::new(FrameKind::Quorum, 0, number.to_be_bytes().to_vec());
            // Sends are expected to fail while a fault is active.
            let _ = peers.try_send(BrokerId((*other).into()), class, frame);
        }
        sleep(Duration::from_millis(5)).await;
    }
}

struct SimulatedHost {
    handle: NodeHandle,
    incarnation: u8,
}

async fn run_with_faults(trace: Arc<Mutex<PeerTrace>>) {
    let mut rng = madsim::rand::thread_rng();
    let mut machines: Vec<SimulatedHost> = (1..=NODES)
        .map(|node| SimulatedHost {
            handle: Handle::current().create_node().name(format!("n{node}")).ip(ip(node)).build(),
            incarnation: 0,
        })
        .collect();
    for (index, machine) in machines.iter().enumerate() {
        machine.handle.spawn(run(index as u8 + 1, 0, trace.clone()));
    }
    sleep(Duration::from_secs(1)).await;
    for _ in 0..6 {
        let index = rng.gen_range(0..machines.len());
        let other = (index + rng.gen_range(1..machines.len())) % machines.len();
        let (id, other_id) = (machines[index].handle.id(), machines[other].handle.id());
        match rng.gen_range(0..3) {
            0 => {
                Handle::current().kill(id);
                sleep(Duration::from_millis(rng.gen_range(0..1500))).await;
                Handle::current().restart(id);
                // A handle from before the restart cannot spawn tasks.
                machines[index].handle = Handle::current().get_node(id).expect("it was just restarted");
                machines[index].incarnation += 1;
                let machine = &machines[index];
                machine.handle.spawn(run(index as u8 + 1, machine.incarnation, trace.clone()));
            }
            1 => {
                NetSim::current().clog_link(id, other_id);
                sleep(Duration::from_millis(rng.gen_range(100..9000))).await;
                NetSim::current().unclog_link(id, other_id);
            }
            _ => {
                Handle::current().pause(id);
                sleep(Duration::from_millis(rng.gen_range(100..8000))).await;
                Handle::current().resume(id);
            }
        }
        sleep(Duration::from_millis(rng.gen_range(0..1000))).await;
    }
    // madsim delays data sent over a partitioned link by up to ten seconds after the link heals.
    sleep(Duration::from_secs(15)).await;
    let before = trace.lock().unwrap().received_counts.clone();
    sleep(Duration::from_secs(2)).await;
    let after = trace.lock().unwrap().received_counts.clone();
    for to in 1..=NODES {
        for from in (1..=NODES).filter(|from| *from != to) {
            let key = (to, BrokerId(from.into()));
            let received = after[&key] - before[&key];
            assert!(
                received > 300,
                "node {to} received {received} frames from node {from} in two seconds without faults"
            );
        }
    }
    for machine in machines {
        Handle::current().kill(machine.handle.id());
    }
    sleep(Duration::from_millis(5)).await;
}

fn trace_lines(seed: u64) -> Vec<String> {
    let running = std::thread::spawn(move || {
        let trace = Arc::new(Mutex::new(PeerTrace::default()));
        let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.set_time_limit(Duration::from_secs(300));
        runtime.block_on(run_with_faults(trace.clone()));
        std::mem::take(&mut trace.lock().unwrap().lines)
    });
    running.join().unwrap_or_else(|_| panic!("seed {seed}"))
}

#[test]
fn nodes_reconnect_after_any_fault() {
    let mut resets = 0;
    for seed in 0..20 {
        resets += trace_lines(seed).iter().filter(|line| line.ends_with("Reset")).count();
    }
    assert!(resets > 20, "the faults must reset some connections");
}

#[test]
fn same_seed_gives_same_trace() {
    let first = trace_lines(7);
    assert!(first.len() > 10_000);
    assert!(first == trace_lines(7), "the same seed gave another run");
}
