//! A consumer that pauses one of two partitions and resumes it later.

use highwater_client::{
    Cluster, ClusterOptions, Consumer, ConsumerOptions, Lane, NewRecord, Offset, PartitionIndex, Producer,
    ProducerOptions, Reset, TcpDial,
};
use std::error::Error;

/// Writes one record to each partition. Returns the partitions that the consumer reads while partition 0 is paused,
/// and those that it reads after resuming.
pub(crate) async fn partitions_read(bootstrap: &str) -> Result<[Vec<i32>; 2], Box<dyn Error>> {
    let cluster = Cluster::new(TcpDial::default(), bootstrap, ClusterOptions::default())?;
    let partitions = [0, 1].map(|index| Lane { topic: "riders".into(), partition: PartitionIndex(index) });
    let producer = Producer::new(cluster.clone(), ProducerOptions::default()).await?;
    for lane in &partitions {
        let record = NewRecord { value: Some("7".into()), ..NewRecord::default() };
        producer.send("riders", Some(lane.partition), record).await?.delivered().await?;
    }

    let starts = partitions.clone().map(|lane| (lane, Some(Offset::ZERO)));
    let mut consumer =
        Consumer::assign(cluster, ConsumerOptions::default(), starts).when_out_of_range(Reset::Refuse);
    consumer.pause(&partitions[0]);
    let while_paused = poll_partitions(&mut consumer).await?;
    consumer.resume(&partitions[0]);
    Ok([while_paused, poll_partitions(&mut consumer).await?])
}

/// Polls until records arrive, and returns the partition of each.
async fn poll_partitions(consumer: &mut Consumer<TcpDial>) -> Result<Vec<i32>, Box<dyn Error>> {
    loop {
        let records = consumer.poll().await?;
        if !records.is_empty() {
            return Ok(records.iter().map(|record| record.lane.partition.0).collect());
        }
    }
}
