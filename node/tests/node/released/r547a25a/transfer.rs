//! A transactional producer and a reader of committed records, connected as `client.properties` says.

use highwater_client::{
    Cluster, ClusterOptions, Consumer, ConsumerOptions, ProducerOptions, TransactionOptions,
    TransactionalProducer,
};
use highwater_core::client::producer::{Lane, NewRecord};
use highwater_core::ids::{Offset, PartitionIndex};
use highwater_security::SecureDial;
use std::error::Error;

/// Returns the value of the first record that the reader gets.
pub(crate) async fn abort_one_and_commit_one(bootstrap: &str) -> Result<String, Box<dyn Error>> {
    let dial = SecureDial::of_properties("security.protocol=PLAINTEXT\n")?;
    let cluster = Cluster::new(dial, bootstrap, ClusterOptions::default())?;
    let options = TransactionOptions::of_id("bank");
    let mut producer =
        TransactionalProducer::new(cluster.clone(), ProducerOptions::default(), options).await?;
    let record = |value: &'static str| NewRecord { value: Some(value.into()), ..NewRecord::default() };

    let mut transaction = producer.begin().await?;
    transaction.send("transfers", None, record("aborted")).await?.delivered().await?;
    transaction.abort().await?;
    let mut transaction = producer.begin().await?;
    transaction.send("transfers", None, record("committed")).await?;
    transaction.commit().await?;

    let start = (Lane { topic: "transfers".into(), partition: PartitionIndex(0) }, Some(Offset(0)));
    let mut consumer = Consumer::assign(cluster, ConsumerOptions::default(), [start]).read_committed();
    loop {
        if let Some(record) = consumer.poll().await?.into_iter().next() {
            return Ok(String::from_utf8(record.value.unwrap_or_default().to_vec())?);
        }
    }
}
