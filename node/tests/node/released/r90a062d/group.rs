//! A producer, and a consumer in a group.

use highwater_core::client::producer::NewRecord;
use highwater_net_tcp::client::{
    Cluster, ClusterOptions, Consumer, ConsumerOptions, MembershipOptions, Producer, ProducerOptions, Reset,
    TcpDial, offsets,
};
use std::error::Error;

/// Sends a record for each key. Returns the keys that the group had not read yet, in their order.
pub(crate) async fn send_and_read(bootstrap: &str, keys: &[&str]) -> Result<Vec<String>, Box<dyn Error>> {
    let cluster = Cluster::new(TcpDial::default(), bootstrap, ClusterOptions::default())?;
    let producer = Producer::new(cluster.clone(), ProducerOptions::default()).await?;
    for key in keys {
        let record = NewRecord { key: Some((*key).to_owned().into()), ..NewRecord::default() };
        let stored = producer.send("riders", None, record).await?.delivered().await?;
        let (leader, _epoch) = cluster.topic("riders").await?.leader(stored.partition)?;
        assert!(cluster.brokers().contains_key(&leader));
    }

    let options = ConsumerOptions { reset: Reset::Earliest, ..ConsumerOptions::default() };
    let membership = MembershipOptions::of_group("map");
    let mut consumer = Consumer::subscribe(cluster.clone(), options, membership, ["riders".to_owned()]);
    let mut read = Vec::new();
    while read.len() < keys.len() {
        for record in consumer.poll().await? {
            let end = offsets::list(&cluster, &record.lane, offsets::LATEST).await?;
            assert!(record.offset < end.offset);
            read.push(String::from_utf8(record.key.unwrap_or_default().to_vec())?);
        }
    }
    consumer.commit().await?;
    consumer.close().await?;
    read.sort();
    Ok(read)
}
