//! A single node that serves some partitions while another one is still opening.

use super::{TOPIC, Writer, wait_until, with_small_internal_topics};
use crate::broker::client::Client;
use crate::broker::harness::Serve;
use crate::ports::stable_addresses;
use std::fs;
use std::process::Command;

#[tokio::test]
async fn slow_log_delays_only_the_requests_that_need_it() {
    let dir = tempfile::tempdir().unwrap();
    let [address] = stable_addresses();
    let serve = with_small_internal_topics(Serve::at(dir.path())).listen(&address);
    let broker = serve.start();
    let address = broker.address();
    let client = Client::connect(address).await;
    client.create_topic(TOPIC, 1, &[]).await;
    client.create_topic("fast", 1, &[]).await;
    let mut writer = Writer::new(&client, "writer").await;
    writer.transact("aborted", false).await;
    writer.transact("committed", true).await;
    broker.stop_cleanly();

    // The node blocks when it opens this index of aborted transactions, until the test opens the other end.
    let fifo = dir.path().join("words-0/00000000000000000000.txnindex");
    fs::remove_file(&fifo).unwrap();
    assert!(Command::new("mkfifo").arg(&fifo).status().unwrap().success());
    let mut broker = serve.spawn();
    wait_until("the listener", async || Client::try_connect(address).await.is_ok()).await;
    let slow = Client::connect(address).await;
    let slow = tokio::spawn(async move { slow.append(TOPIC, 0, &[b"late"]).await });
    let admin = Client::connect(address).await;
    let admin = tokio::spawn(async move { admin.create_topic("new", 1, &[]).await });

    let client = Client::connect(address).await;
    client.append("fast", 0, &[b"early"]).await.unwrap();
    assert_eq!(client.read_all("fast", 0).await.len(), 1);
    assert!(!slow.is_finished() && !admin.is_finished());

    let _other_end = fs::File::options().write(true).open(&fifo).unwrap();
    fs::remove_file(&fifo).unwrap();
    slow.await.unwrap().unwrap();
    admin.await.unwrap();
    broker.wait_ready();
    assert_eq!(super::read_committed(&broker), "committed late");
}
