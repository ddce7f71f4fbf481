//! The Rust program of `docs/getting-started.md`. It is only compiled, because it connects to the default port.

use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message};
use std::time::Duration;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let producer: FutureProducer = ClientConfig::new()
        .set("bootstrap.servers", "127.0.0.1:9092")
        .set("partitioner", "murmur2_random")
        .create()?;
    let record = FutureRecord::to("riders").key("7").payload(r#"{"lat": 52.52, "lon": 13.40}"#);
    producer.send(record, Duration::from_secs(10)).await.map_err(|(error, _)| error)?;

    let consumer: StreamConsumer = ClientConfig::new()
        .set("bootstrap.servers", "127.0.0.1:9092")
        .set("group.id", "map-rust")
        .set("auto.offset.reset", "earliest")
        .create()?;
    consumer.subscribe(&["riders"])?;
    let record = consumer.recv().await?;
    println!("{:?} {:?}", record.key_view::<str>(), record.payload_view::<str>());
    Ok(())
}
