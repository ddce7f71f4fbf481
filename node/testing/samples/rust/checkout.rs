//! A service that sends each paid order to be shipped, and its test.

use highwater_client::{
    Cluster, Consumer, ConsumerOptions, Lane, NewRecord, Offset, PartitionIndex, Producer, ProducerOptions,
    TcpDial,
};
use std::error::Error;
use std::time::Duration;

const TOPIC: &str = "shipments";
/// One partition keeps the order of all shipments, however many the topic has.
const PARTITION: PartitionIndex = PartitionIndex(0);
const SEND_TIMEOUT: Duration = Duration::from_secs(2);

type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

async fn ship(producer: &Producer<TcpDial>, order: &str, has_mistake: bool) -> Fallible<Offset> {
    let record =
        NewRecord { key: Some(order.to_owned().into()), value: Some("ship".into()), ..Default::default() };
    let delivery = producer.send(TOPIC, Some(PARTITION), record.clone()).await?.delivered();
    if !has_mistake {
        // The producer repeats the write by itself, in a way that the broker recognizes.
        return Ok(delivery.await?.offset);
    }
    match tokio::time::timeout(SEND_TIMEOUT, delivery).await {
        Ok(delivered) => Ok(delivered?.offset),
        // The mistake: a write that is late has not failed.
        Err(_) => Ok(producer.send(TOPIC, Some(PARTITION), record).await?.delivered().await?.offset),
    }
}

/// Every paid order is shipped once.
pub(crate) async fn test(client: impl Fn(&str) -> Cluster<TcpDial>, has_mistake: bool) -> Fallible<()> {
    let paid: Vec<_> = (1..=8).map(|number| format!("order-{number}")).collect();
    let producer = Producer::new(client("checkout"), ProducerOptions::default()).await?;
    let mut last = Offset(0);
    for order in &paid {
        last = ship(&producer, order, has_mistake).await?;
    }
    let start = (Lane { topic: TOPIC.into(), partition: PARTITION }, Some(Offset(0)));
    let mut warehouse = Consumer::assign(client("warehouse"), ConsumerOptions::default(), [start]);
    let mut shipped = Vec::new();
    while shipped.len() as i64 <= last.0 {
        shipped.extend(warehouse.poll().await?.into_iter().filter_map(|record| record.key));
    }
    if shipped == paid {
        Ok(())
    } else {
        Err(format!("8 orders are paid, and {} are shipped", shipped.len()).into())
    }
}
