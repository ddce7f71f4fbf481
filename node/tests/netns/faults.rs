//! Tests that network faults, kills and pauses lose no acknowledged record.

use crate::harness::Serve;
use crate::network::{NODES, Network};
use crate::nodes::{Nodes, fault_duration};
use crate::writers::{PARTITIONS, TOPIC, Writers, cluster, controller, create_topic, leader};
use highwater_client::{Cluster, TcpDial};
use std::process::Command;
use std::time::Duration;

/// The timeout for electing a new leader. It is a generous test limit, not a guarantee of the product.
const FAILOVER_MAX: Duration = Duration::from_secs(30);

/// A failover after `kill -9` takes one or two seconds. A busy machine can delay any single failover, so the
/// limit applies to the fastest one of a test.
const FASTEST_FAILOVER_MAX: Duration = Duration::from_secs(5);

/// The timeout for a node to recover after a fault.
const RECOVERY_MAX: Duration = Duration::from_secs(40);

async fn start(network: Network) -> (Nodes, Cluster<TcpDial>, Writers) {
    let nodes = Nodes::start(network);
    let cluster = cluster();
    create_topic(&cluster).await;
    let writers = Writers::start().await;
    (nodes, cluster, writers)
}

/// Ends a test: heals the network, and asserts that no record is lost and that no replicas have diverged.
async fn heal_and_verify(nodes: Nodes, writers: Writers) {
    nodes.network().heal();
    writers.wait_for_all_partitions(RECOVERY_MAX).await;
    writers.wait_for_acks(500, RECOVERY_MAX).await;
    writers.stop_and_verify().await;
    // Let followers outside the ISR fetch the last records.
    tokio::time::sleep(Duration::from_secs(2)).await;
    nodes.stop_and_compare(TOPIC, PARTITIONS);
}

fn others(node: u8) -> impl Iterator<Item = u8> {
    (1..=NODES).filter(move |other| *other != node)
}

/// The old leader still receives produce requests, but cannot acknowledge them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_resume_when_a_leader_is_isolated() {
    let Some(network) = Network::enter("writes_resume_when_a_leader_is_isolated") else { return };
    let (nodes, cluster, writers) = start(network).await;
    let old = leader(&cluster, 0).await;
    for other in others(old) {
        nodes.network().block_both(old, other);
    }
    let elapsed = writers.wait_for_all_partitions(FAILOVER_MAX).await;
    println!("writes resumed after {elapsed:?}");
    tokio::time::sleep(fault_duration(Duration::from_secs(30))).await;
    heal_and_verify(nodes, writers).await;
}

/// The router drops the active controller's outgoing packets, but delivers its incoming ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_resume_when_the_controller_cannot_send() {
    let Some(network) = Network::enter("writes_resume_when_the_controller_cannot_send") else { return };
    let (nodes, cluster, writers) = start(network).await;
    let active = controller(&cluster).await;
    for other in others(active) {
        nodes.network().block(active, other);
    }
    let elapsed = writers.wait_for_all_partitions(FAILOVER_MAX).await;
    println!("writes resumed after {elapsed:?}");
    tokio::time::sleep(fault_duration(Duration::from_secs(30))).await;
    heal_and_verify(nodes, writers).await;
}

/// The router drops the active controller's incoming packets, but delivers its outgoing ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_resume_when_the_controller_cannot_receive() {
    let Some(network) = Network::enter("writes_resume_when_the_controller_cannot_receive") else { return };
    let (nodes, cluster, writers) = start(network).await;
    let active = controller(&cluster).await;
    for other in others(active) {
        nodes.network().block(other, active);
    }
    let elapsed = writers.wait_for_all_partitions(FAILOVER_MAX).await;
    println!("writes resumed after {elapsed:?}");
    tokio::time::sleep(fault_duration(Duration::from_secs(30))).await;
    heal_and_verify(nodes, writers).await;
}

/// Two nodes cannot reach each other, but both reach the third. No node is in a minority, so writes continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_resume_during_a_partial_network_partition() {
    let Some(network) = Network::enter("writes_resume_during_a_partial_network_partition") else { return };
    let (nodes, cluster, writers) = start(network).await;
    let third = controller(&cluster).await;
    let pair: Vec<u8> = others(third).collect();
    nodes.network().block_both(pair[0], pair[1]);
    let elapsed = writers.wait_for_all_partitions(FAILOVER_MAX).await;
    println!("writes resumed after {elapsed:?}");
    tokio::time::sleep(fault_duration(Duration::from_secs(30))).await;
    heal_and_verify(nodes, writers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_are_killed_one_after_the_other() {
    let Some(network) = Network::enter("leaders_are_killed_one_after_the_other") else { return };
    let (mut nodes, cluster, writers) = start(network).await;
    let mut fastest = Duration::MAX;
    for partition in 0..PARTITIONS {
        let victim = leader(&cluster, partition).await;
        nodes.kill(victim);
        let elapsed = writers.wait_for_all_partitions(FAILOVER_MAX).await;
        println!("writes resumed {elapsed:?} after node {victim} was killed");
        fastest = fastest.min(elapsed);
        nodes.restart(victim);
        writers.wait_for_acks(300, RECOVERY_MAX).await;
        // Let the node rejoin the ISR before the next kill. With two replicas missing, writes would fail.
        tokio::time::sleep(Duration::from_secs(4)).await;
    }
    assert!(fastest < FASTEST_FAILOVER_MAX, "even the fastest failover took {fastest:?}");
    heal_and_verify(nodes, writers).await;
}

/// A paused leader resumes with stale state.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_resume_when_a_leader_is_paused() {
    let Some(network) = Network::enter("writes_resume_when_a_leader_is_paused") else { return };
    let (nodes, cluster, writers) = start(network).await;
    let paused = leader(&cluster, 0).await;
    let pause = nodes.freeze(paused, fault_duration(Duration::from_secs(30)));
    let (elapsed, ()) = tokio::join!(writers.wait_for_all_partitions(FAILOVER_MAX), pause);
    println!("writes resumed {elapsed:?} after node {paused} was paused");
    let elapsed = writers.wait_for_all_partitions(FAILOVER_MAX).await;
    println!("writes resumed {elapsed:?} after the pause ended");
    heal_and_verify(nodes, writers).await;
}

/// The links are slow and lossy, but no node is isolated, so the cluster must stay available.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_over_slow_and_lossy_links() {
    let Some(network) = Network::enter("writes_continue_over_slow_and_lossy_links") else { return };
    let (nodes, _, writers) = start(network).await;
    for node in 1..=NODES {
        nodes.network().degrade(node);
    }
    tokio::time::sleep(fault_duration(Duration::from_secs(30))).await;
    writers.wait_for_all_partitions(RECOVERY_MAX).await;
    heal_and_verify(nodes, writers).await;
}

/// Tests the fault injection itself. If it had no effect, the other tests would pass vacuously.
#[test]
fn a_blocked_link_drops_packets_until_it_is_healed() {
    let Some(network) = Network::enter("a_blocked_link_drops_packets_until_it_is_healed") else { return };
    let address = format!("{}:9092", Network::address(1));
    let wrapper = network.exec_prefix(1);
    let wrapper: Vec<&str> = wrapper.iter().map(String::as_str).collect();
    let _broker = Serve::ephemeral().wrapped_in(&wrapper).listen(&address).start();
    let can_connect_from = |node: u8| {
        let [ip, args @ ..] = network.exec_prefix(node);
        let output = Command::new(ip)
            .args(args)
            .args(["timeout", "3", env!("CARGO_BIN_EXE_highwater"), "topic", "list", "--bootstrap", &address])
            .output();
        output.expect("ip is installed").status.success()
    };
    assert!(can_connect_from(2) && can_connect_from(3), "both nodes reach the broker");
    network.block(2, 1);
    assert!(!can_connect_from(2) && can_connect_from(3), "packets from node 2 are dropped");
    network.heal();
    assert!(can_connect_from(2), "the link is healed");
    network.block(1, 2);
    assert!(!can_connect_from(2) && can_connect_from(3), "packets to node 2 are dropped");
    network.heal();
    assert!(can_connect_from(2), "the link is healed");
}
