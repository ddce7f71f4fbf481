//! A test that starts its cluster from a `Setup` with a `Fault`.

use highwater_client::{NewRecord, Producer, ProducerOptions};
use highwater_test::{Cluster, Fault, FaultEffect, Request, Setup};
use std::error::Error;

/// Sends two records and loses the first response. Returns their offsets and the effects of the faults that fired.
pub(crate) async fn send_despite_lost_response() -> Result<(Vec<i64>, Vec<&'static str>), Box<dyn Error>> {
    let mut setup = Setup::default();
    setup.topics.insert("orders".to_owned(), 1);
    setup.troubles.push(Fault::new(Request::Produce, FaultEffect::LoseAnswer));
    let kafka = Cluster::start_from(setup)?;

    let options = ProducerOptions { idempotent: true, ..ProducerOptions::default() };
    let producer = Producer::new(kafka.client("shop"), options).await?;
    let mut offsets = Vec::new();
    for value in ["pizza", "salad"] {
        let record = NewRecord { value: Some(value.into()), ..NewRecord::default() };
        offsets.push(producer.send("orders", None, record).await?.delivered().await?.offset.0);
    }
    Ok((offsets, kafka.faults_met().iter().map(|fault| fault.effect.name()).collect()))
}
