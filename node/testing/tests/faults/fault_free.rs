//! The fault-free address.

use super::{member, next_partitions, setup, start, write, writer};
use highwater_client::{
    Cluster as Client, ClusterOptions, Dial, Login, NewRecord, Producer, ProducerOptions, ScramHash, Secret,
};
use highwater_protocol::messages::MetadataRequest;
use highwater_test::access::Account;
use highwater_test::sweep::{Report, Survey};
use highwater_test::{Cluster, Expectation, Record, Request};
use tokio::net::TcpStream;

const KILL_AT_WRITE: &str =
    "topics = {orders = 1, invoices = 1}\nfault = [{request = 'Produce', effect = 'kill-node', ms = 200}]";

#[tokio::test]
async fn faults_neither_hit_nor_count_its_requests_at_any_node() {
    let kafka = start(
        "nodes = 3\ntopics = {orders = 3}\nfault = [{request = 'Produce', effect = 'duplicate', nth = 2}]",
    );
    kafka.fail_next(Request::Fetch, 1);
    let feeder = writer(kafka.fault_free_client("feeder")).await;
    for partition in 0..3 {
        assert_eq!(write(&feeder, "orders", partition).await.0, 0);
    }
    next_partitions(&mut member(kafka.fault_free_client("verifier"), "orders")).await;
    assert_eq!(kafka.unfired_faults().len(), 2);
    assert_eq!(kafka.timeline().records.len(), 3);
    assert!(Survey::of(&[Report::of(&kafka)], &[]).is_empty());

    let shop = writer(kafka.client("shop")).await;
    assert_eq!([write(&shop, "orders", 0).await.0, write(&shop, "orders", 0).await.0], [1, 3]);
}

#[tokio::test]
async fn a_killed_node_neither_fails_nor_duplicates_its_writes() {
    let kafka = start(KILL_AT_WRITE);
    let feeder = writer(kafka.fault_free_client("feeder")).await;
    let billing = writer(kafka.client("billing")).await;
    write(&feeder, "orders", 0).await;
    let feed = async {
        for offset in 1..50 {
            assert_eq!(write(&feeder, "orders", 0).await.0, offset);
        }
    };
    tokio::join!(feed, write(&billing, "invoices", 0));
    assert_eq!(kafka.fired_faults().len(), 1);
    let steps = kafka.timeline().steps;
    assert_eq!(steps.iter().find(|step| step.lane.to_string() == "feeder" && step.mishap.is_some()), None);
}

struct SaslDial(Option<Login>);

impl Dial for SaslDial {
    type Stream = TcpStream;

    async fn dial(&self, host: &str, port: u16) -> std::io::Result<TcpStream> {
        TcpStream::connect((host, port)).await
    }

    fn login(&self) -> Option<&Login> {
        self.0.as_ref()
    }
}

#[tokio::test]
async fn a_connection_survives_a_killed_node_with_its_authentication() {
    let mut setup = setup(KILL_AT_WRITE);
    setup.access.login = Some(Account::new("alice", "secret").unwrap());
    let kafka = Cluster::start_from(setup).unwrap();
    let plain = Some(Login::Plain("alice".into(), Secret("secret".into())));
    let scram = Some(Login::Scram(ScramHash::ALL[0], "alice".into(), Secret("secret".into())));
    let client = |login, bootstrap: String| {
        Client::new(SaslDial(login), &bootstrap, ClusterOptions::default()).unwrap()
    };
    let mut connections = Vec::new();
    for (login, is_accepted) in [(plain.clone(), true), (scram, true), (None, false)] {
        connections.push((client(login, kafka.fault_free_bootstrap()).any().await.unwrap(), is_accepted));
    }

    let billing = Producer::new(client(plain, kafka.bootstrap()), ProducerOptions::default()).await.unwrap();
    billing.send("invoices", None, NewRecord::default()).await.unwrap().delivered().await.unwrap();
    assert_eq!(kafka.fired_faults().len(), 1);

    for (connection, is_accepted) in connections {
        assert_eq!(connection.send(&MetadataRequest::default()).await.is_ok(), is_accepted);
    }
    kafka.send(Record::new("orders", "paid")).unwrap();
    kafka.wait_for(Expectation::values("orders", ["paid"])).unwrap();
}

#[tokio::test]
async fn every_client_outside_the_fault_free_address_is_the_application() {
    for has_declared_roles in [false, true] {
        let kafka = start("");
        let feeder =
            if has_declared_roles { kafka.fault_free_client("feeder") } else { kafka.client("feeder") };
        write(&writer(feeder).await, "orders", 0).await;
        let mut billing = member(kafka.client("consumer-1"), "orders");
        next_partitions(&mut billing).await;
        write(&writer(kafka.client("producer-1")).await, "invoices", 0).await;
        let survey = Survey::of(&[Report::of(&kafka)], &[]);
        let mut faults = (0..60).flat_map(|seed| survey.draw(seed, &[]));
        assert!(faults.any(|fault| fault.kind() == "refuse-for-good"));
        assert!(survey.omissions().is_empty());
    }
}
