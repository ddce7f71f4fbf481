//! A consumer that pauses one of two partitions and resumes it later.

use highwater_client::{
    Cluster, ClusterOptions, Consumer, ConsumerOptions, Lane, NewRecord, Offset, PartitionIndex, Producer,
    ProducerOptions, Reset, TcpDial,
};
use std::error::Error;

#[tokio::test]
async fn a_consumer_reads_a_paused_partition_only_after_resuming() -> Result<(), Box<dyn Error>> {
    let kafka = highwater_test::Cluster::start()?;
    kafka.create_topic("riders", 2)?;
    let cluster = Cluster::new(TcpDial::default(), &kafka.bootstrap(), ClusterOptions::default())?;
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
    assert_eq!(poll_partitions(&mut consumer).await?, [1]);
    consumer.resume(&partitions[0]);
    assert_eq!(poll_partitions(&mut consumer).await?, [0]);
    Ok(())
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
