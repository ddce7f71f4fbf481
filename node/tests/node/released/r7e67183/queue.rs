//! A member of a share group, and a producer that looks at why a record was given up.

use highwater_core::client::producer::NewRecord;
use highwater_net_tcp::client::{
    AcknowledgeType, Cluster, ClusterOptions, Producer, ProducerOptions, SendError, ShareConsumer,
    ShareOptions, TcpDial,
};
use std::error::Error;
use std::time::Duration;

/// Releases an order once and then accepts it. Returns its delivery counts.
pub(crate) async fn delivery_counts(bootstrap: &str) -> Result<Vec<u16>, Box<dyn Error>> {
    let cluster = Cluster::new(TcpDial::default(), bootstrap, ClusterOptions::default())?;
    let producer = Producer::new(cluster.clone(), ProducerOptions::default()).await?;
    let options = ShareOptions::of_group("billing", "till-7");
    let mut consumer = ShareConsumer::subscribe(cluster, options, ["orders".to_owned()]);

    // A new group may begin at the end of the topic, so orders are sent until one arrives.
    let first = loop {
        producer.send("orders", None, NewRecord::default()).await?.delivered().await?;
        if let Ok(records) = tokio::time::timeout(Duration::from_millis(200), consumer.poll()).await
            && let Some(record) = records?.into_iter().next()
        {
            break record;
        }
    };
    consumer.acknowledge(&first, AcknowledgeType::Release);
    let again = loop {
        if let Some(record) = consumer.poll().await?.into_iter().find(|record| record.offset == first.offset)
        {
            break record;
        }
    };
    consumer.acknowledge(&again, AcknowledgeType::Accept);
    assert_eq!(consumer.commit().await?, []);
    consumer.close().await?;
    Ok(vec![first.delivery_count, again.delivery_count])
}

/// Sends a record of 1,000 bytes, and says what became of it.
pub(crate) async fn send_too_much(bootstrap: &str) -> Result<String, Box<dyn Error>> {
    let cluster = Cluster::new(TcpDial::default(), bootstrap, ClusterOptions::default())?;
    let producer = Producer::new(cluster, ProducerOptions::default()).await?;
    let record = NewRecord { value: Some(vec![0; 1000].into()), ..NewRecord::default() };
    match &producer.send("orders", None, record).await?.delivered().await {
        Ok(stored) => Ok(format!("stored at {}", stored.offset)),
        Err(SendError::Client(error)) => Err(error.clone().into()),
        Err(SendError::Delivery(failure)) => {
            let failure = *failure;
            let fate = if failure.may_be_appended { "perhaps stored" } else { "not stored" };
            Ok(format!("{:?}, {fate}", failure.cause))
        }
    }
}
