//! A node whose disk is full or stalled transfers its leaderships, and regains them without a restart.

use super::super::client::Client;
use super::super::harness::TEST_TIMEOUT;
use super::super::mounts::Mounted;
use super::*;
use crate::retry::{Retry, ensure};
use std::io::Write;
use std::process::Command;

const SMALL_DISK: &str = "mount -t tmpfs -o size=48m none \"$1\"";

/// Blocks syncs while the file `$STALL` exists. Fails appends to `starved*` topics with ENOSPC while `$FULL` exists.
const SHIM: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>
static int is_on(const char *name) { return access(getenv(name), F_OK) == 0; }
int fdatasync(int fd) {
    while (is_on("STALL")) usleep(20000);
    return ((int (*)(int))dlsym(RTLD_NEXT, "fdatasync"))(fd);
}
ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t at) {
    ssize_t (*real)(int, const struct iovec *, int, off_t) = dlsym(RTLD_NEXT, "pwritev");
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (is_on("FULL") && readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/starved") && strstr(path, ".log")) {
        struct iovec torn = {parts[0].iov_base, parts[0].iov_len / 2};
        real(fd, &torn, 1, at);
        errno = ENOSPC;
        return -1;
    }
    return real(fd, parts, count, at);
}
"#;

/// Returns a broker whose disk faults are switched on by the files `stall-ID` and `full-ID` in `root`.
fn with_shim(root: &Path, id: usize) -> Serve {
    let library = root.join("shim.so");
    if !library.exists() {
        std::fs::write(root.join("shim.c"), SHIM).unwrap();
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o", "shim.so", "shim.c", "-ldl"]).current_dir(root);
        assert!(compiler.status().expect("a C compiler is installed").success());
    }
    let variables =
        [("LD_PRELOAD", "shim.so"), ("STALL", &format!("stall-{id}")), ("FULL", &format!("full-{id}"))];
    let [preload, stall, full] =
        variables.map(|(name, file)| format!("{name}={}", root.join(file).display()));
    Serve::at(&root.join(id.to_string())).wrapped_in(&["env", &preload, &stall, &full])
}

fn has_leader_and_isr_without(partition: &Value, id: i32) -> bool {
    let isr = partition["isr"].as_array().expect("a list");
    partition["leader"].is_number() && !isr.contains(&id.into())
}

#[test]
fn a_full_disk_moves_leaders_keeps_sole_replicas_readable_and_recovers() {
    let (root, small) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let Some(disk) = Mounted::new(small.path(), SMALL_DISK) else { return };
    let nodes = Nodes::new();
    let serves =
        [nodes.in_dir(1, root.path()), nodes.in_dir(2, root.path()), nodes.member(3, disk.serve("data"))];
    let [one, _two, full] = start_together(serves.map(|serve| serve.set("min.insync.replicas=2")));
    create_topic_on(&one, "orders", &[3, 1, 2]);
    create_topic_on(&one, "only", &[3]);
    assert!(produce(&one, "only", 10));

    let mut ballast = std::fs::File::create(disk.path("ballast")).unwrap();
    while ballast.write_all(&[0; 4096]).is_ok() {}
    // Write more than the reserved space can hold.
    assert!(produce(&one, "orders", 8000), "{}", full.log());
    wait_for_partition(&one, "orders", |partition| has_leader_and_isr_without(partition, 3));
    assert!(run_failing(&one, "cluster elect orders").contains("its disk is full"));
    assert!(run(&one, "cluster rebalance-replicas").contains("node 3 has a full disk, and is left out"));
    assert_eq!(count_records(&one, "only"), 10);

    drop(ballast);
    std::fs::remove_file(disk.path("ballast")).unwrap();
    wait_for_partition(&one, "orders", |partition| partition["leader"] == 3);
    assert_eq!(count_records(&one, "orders"), 8000);
    assert!(produce(&one, "only", 1));
}

/// Appends to a topic whose only replica is on this broker until its log has failed.
async fn append_until_log_fails(broker: &Broker, topic: &str) {
    let client = Client::connect(broker.address()).await;
    let attempt = async || {
        if has_failed(broker, topic) {
            return Ok(());
        }
        assert!(client.append(topic, 0, &[b"no room"]).await.is_err());
        Err(format!("the log of {topic} has not failed\n{}", broker.log()))
    };
    Retry::within(TEST_TIMEOUT).run_async(attempt).await;
}

fn has_failed(broker: &Broker, topic: &str) -> bool {
    broker.log().lines().any(|line| line.contains("appending failed") && line.contains(topic))
}

/// Produces one record, and retries until the broker detects the freed space.
#[track_caller]
fn produce_with_retries(broker: &Broker, topic: &str) {
    Retry::within(TEST_TIMEOUT).interval_ms(0).run(|| ensure(produce(broker, topic, 1), || broker.log()));
}

#[tokio::test]
async fn logs_that_failed_with_enospc_recover_their_records() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    let [one, _two, three] = start_together([1, 2, 3].map(|id| nodes.member(id, with_shim(root.path(), id))));
    for (topic, replicas) in [("starved-copy", &[3, 1, 2][..]), ("starved-only", &[3])] {
        create_topic_on(&one, topic, replicas);
        assert!(produce(&one, topic, 10));
    }
    let switch = root.path().join("full-3");
    std::fs::write(&switch, "").unwrap();
    assert!(produce(&one, "starved-copy", 10));
    append_until_log_fails(&three, "starved-only").await;
    assert!(has_failed(&three, "starved-copy"), "{}", three.log());
    std::fs::remove_file(&switch).unwrap();

    wait_in_sync(&one);
    wait_for_partition(&one, "starved-copy", |partition| partition["leader"] == 3);
    produce_with_retries(&one, "starved-only");
    assert_eq!(["starved-copy", "starved-only"].map(|topic| count_records(&one, topic)), [20, 11]);
    let log = three.stop_cleanly();
    assert_eq!(log.matches("registered with the controller").count(), 1, "{log}");
}

#[tokio::test]
async fn a_single_broker_reopens_a_log_that_failed_with_enospc() {
    let root = tempfile::tempdir().unwrap();
    let broker = with_shim(root.path(), 1).start();
    run(&broker, "topic create starved --partitions 1");
    assert!(produce(&broker, "starved", 10));
    let switch = root.path().join("full-1");
    std::fs::write(&switch, "").unwrap();
    append_until_log_fails(&broker, "starved").await;
    std::fs::remove_file(&switch).unwrap();
    broker.wait_for_log("reopened a log that failed on a full disk");
    produce_with_retries(&broker, "starved");
    assert_eq!(count_records(&broker, "starved"), 11);
    broker.stop_cleanly();
}

#[test]
fn a_stalled_disk_moves_leaders_even_on_the_active_controller() {
    let (root, nodes) = (tempfile::tempdir().unwrap(), Nodes::new());
    let serve = |id| nodes.member(id, with_shim(root.path(), id)).set("highwater.disk.stall.ms=2000");
    let brokers = start_together([1, 2, 3].map(serve));
    for (round, shift) in [("voter", 1), ("controller", 0)] {
        let quorum = parse_json(&run(&brokers[0], "cluster quorum --json"));
        let controller = quorum["leader"].as_u64().unwrap_or_else(|| panic!("{quorum}")) as usize;
        let [stalled, healthy, third] = [0, 1, 2].map(|next| (controller - 1 + shift + next) % 3);
        let replicas = [stalled, healthy, third].map(|index| index as i32 + 1);
        let broker = &brokers[healthy];
        create_topic_on(broker, round, &replicas);

        let switch = root.path().join(format!("stall-{}", replicas[0]));
        std::fs::write(&switch, "").unwrap();
        // Every node syncs the metadata.
        run(broker, &format!("topic alter {round} --config retention.ms=86400000"));
        brokers[stalled].wait_for_log("the disk stalls");
        wait_for_partition(broker, round, |partition| has_leader_and_isr_without(partition, replicas[0]));
        assert!(produce(broker, round, 10), "{}", brokers[stalled].log());

        std::fs::remove_file(&switch).unwrap();
        wait_for_partition(broker, round, |partition| partition["leader"] == replicas[0]);
        wait_in_sync(broker);
        assert_eq!(count_records(broker, round), 10);
    }
}
