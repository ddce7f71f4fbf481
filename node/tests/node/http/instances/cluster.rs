//! Instances behind a load balancer, while nodes fail.

use super::*;
use crate::cluster::harness::DevCluster;
use std::io::{BufReader, Write};

#[test]
fn any_node_serves_an_instance_while_its_own_node_lives() {
    let cluster = DevCluster::start(&[
        "--set=offsets.topic.num.partitions=1",
        // No session may expire during the test.
        "--set=group.consumer.session.timeout.ms=600000",
        "--set=group.consumer.max.session.timeout.ms=600000",
    ]);
    let at = |node| Http::at(&cluster.http_address(node));
    cluster.cli(&["topic", "create", "t", "--partitions", "3"]);
    until("the topic", || (1..=3).all(|node| at(node).get("/topics/t").status == 200));
    assert_one_concurrent_creation_wins(&[1, 2, 3].map(at));

    // This creates `__consumer_offsets`.
    Instance::subscriber(&at(1), &json!({})).delete();
    let coordinator = cluster.leader("__consumer_offsets", 0);
    let owner = coordinator % 3 + 1;
    let third = owner % 3 + 1;
    let reader = Instance::subscriber(&at(owner), &json!({"name": "a"})).through(&at(third));
    for node in 1..=3 {
        let value = i64::from(node);
        write(&at(owner), "t", node - 1, value..value + 1);
        // This forwarded poll is never reported as received, so the next one repeats its record.
        let received = 2 * (node - 1);
        let query = |attempt| format!("timeout=20000&poll={}&received={received}", received + attempt);
        assert_eq!(reader.poll(&query(1)), [value]);
        assert_eq!(reader.through(&at(node)).poll(&query(2)), [value]);
    }
    reader.post("offsets?received=6", &json!({})).ok();
    // Plain polls need a new instance.
    reader.delete();
    let reader = Instance::subscriber(&at(owner), &json!({"name": "a"})).through(&at(third));

    (0..3).for_each(|partition| write(&at(owner), "t", partition, 7..8));
    cluster.node("kill", coordinator);
    assert_eq!(reader.read(3), [7, 7, 7]);
    until("the commit", || reader.post("offsets", &json!({})).status == 200);
    assert_eq!(reader.committed(2), Some(2));
    cluster.node("start", coordinator);
    cluster.wait_in_sync();

    // A node that resumes drops its instance in favour of the one that was created during its pause.
    let unreplaced = Instance::create(&at(owner), &json!({}));
    cluster.node("pause", owner);
    until("the loss of the instance", || reader.get("subscription").status == 404);
    let successor = Instance::create(&at(third), &json!({"name": "a"}));
    let topics = json!({"topics": ["later", "t"]});
    until("the subscription", || successor.post("subscription", &topics).status == 204);
    until("the partitions", || successor.assigned() == 3);
    // A request queued at the paused node must reach neither the replaced instance nor one that was reported as gone.
    let waiting = [&successor, &unreplaced].map(|instance| {
        let mut stream = at(owner).connect();
        write!(stream, "GET {}/subscription HTTP/1.1\r\nHost: localhost\r\n\r\n", instance.path).unwrap();
        BufReader::new(stream)
    });
    cluster.node("resume", owner);
    let [replaced, gone] = waiting.map(|mut stream| Reply::read(&mut stream));
    assert!(replaced.status == 503 || replaced.json() == topics, "{replaced:?}");
    assert!(matches!(gone.status, 404 | 503), "{gone:?}");
    until("the successor", || successor.through(&at(owner)).get("subscription").json() == topics);
    until("the end of the other", || unreplaced.get("subscription").refusal() == (404, 40403));
}

#[test]
fn with_nothing_to_commit_a_deletion_needs_no_coordinator() {
    let cluster = DevCluster::start(&[
        "--set=offsets.topic.num.partitions=1",
        "--set=offsets.topic.replication.factor=1",
        "--set=min.insync.replicas=1",
    ]);
    let readers = [1, 2].map(|node| Instance::subscriber(&Http::at(&cluster.http_address(node)), &json!({})));
    let coordinator = cluster.leader("__consumer_offsets", 0);
    cluster.node("stop", coordinator);
    let survivor = &readers[usize::from(coordinator == 1)];
    until("the deletion", || survivor.http.delete(&survivor.path).status == 204);
}

#[test]
fn a_successor_rewinds_to_the_truncation_point_of_an_unclean_election() {
    let cluster = DevCluster::start(&["--set=offsets.topic.num.partitions=1"]);
    let create =
        "topic create t --partitions 1 -r 2 -c min.insync.replicas=1 -c unclean.leader.election.enable=true";
    cluster.cli(&Vec::from_iter(create.split(' ')));
    let leader = cluster.leader("t", 0);
    let first = Http::at(&cluster.http_address(leader));
    write(&first, "t", 0, 0..2);
    let replicas = first.get("/topics/t/partitions/0").ok()["replicas"].clone();
    let follower = replicas[1]["broker"].as_i64().unwrap() as i32;
    let http = Http::at(&cluster.http_address(6 - leader - follower));
    let reader = Instance::subscriber(&http, &json!({"auto.commit.enable": false}));
    cluster.node("stop", follower);
    write(&http, "t", 0, 2..5);
    reader.read(5);
    reader.post_ok("offsets", &offset(0, 3));
    reader.delete();

    cluster.node("kill", leader);
    cluster.node("start", follower);
    until("the election", || http.get("/topics/t/partitions/0").json()["leader"] == follower);
    write(&http, "t", 0, 10..15);
    assert_eq!(Instance::subscriber(&http, &json!({})).read(1), [10, 11, 12, 13, 14]);
}

#[test]
fn latest_includes_records_written_while_an_offline_leader_restarts() {
    let cluster = DevCluster::start(&["--set=offsets.topic.num.partitions=1"]);
    cluster.cli(&["topic", "create", "t", "--partitions", "1", "-r", "1", "-c", "min.insync.replicas=1"]);
    let leader = cluster.leader("t", 0);
    write(&Http::at(&cluster.http_address(leader)), "t", 0, 0..1);
    let http = Http::at(&cluster.http_address(leader % 3 + 1));
    // This creates `__consumer_offsets`.
    Instance::subscriber(&http, &json!({"auto.commit.enable": false})).delete();
    cluster.node("stop", leader);
    let reader = Instance::subscriber(&http, &json!({"auto.offset.reset": "latest"}));
    until("the assignment", || reader.assigned() == 1);
    std::thread::scope(|scope| {
        scope.spawn(|| write(&http, "t", 0, 1..2));
        cluster.node("start", leader);
    });
    assert_eq!(reader.read(1), [1]);
}

fn assert_one_concurrent_creation_wins(nodes: &[Http; 3]) {
    for round in 0..10 {
        let create =
            |http: &Http| http.post("/consumers/race", V2, json!({ "name": round }).to_string()).status;
        let mut statuses = std::thread::scope(|scope| {
            nodes
                .each_ref()
                .map(|http| scope.spawn(move || create(http)))
                .map(|thread| thread.join().unwrap())
        });
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 409, 409]);
    }
}
