//! The workload that a scenario file specifies: the number of clients of each kind, the producers' pace, and
//! the topic that they all use.
//!
//! The same parameters have the same meaning in the direct driver, which has its own clients
//! (`direct/clients/producer.rs` and others).

use super::admin::{self, AdminOperator};
use super::consumer::Consumer;
use super::group_reader::GroupReader;
use super::producer::Producer;
use super::{READERS, RunningWorkload, register_topics};
use crate::shared::rng::Rng;
use crate::shared::scenario;
use crate::whole::client::{SimClient, SimWorld};
use crate::whole::client_host::ClientHost;
use std::sync::Arc;
use std::time::Duration;

/// Creates the topic with `partitions` partitions, and starts the clients that `spec` describes. Returns an
/// empty workload if the run stops before the topic exists.
pub async fn start(
    world: &Arc<SimWorld>,
    clients: &ClientHost,
    rng: &mut Rng,
    partitions: i32,
    spec: &scenario::Workload,
) -> RunningWorkload {
    let mut setup = SimClient::new(world, rng.fork(), "setup");
    let created = clients.spawn(async move {
        let orders = admin::create(&mut setup, "orders", partitions, &[]).await?;
        admin::find_coordinator(&mut setup, READERS).await;
        Some(orders)
    });
    let Ok(Some(orders)) = created.await else { return RunningWorkload::default() };
    register_topics(world, &[(&orders, false)]);
    let mut client = |name: String| SimClient::new(world, rng.fork(), name);
    let mut tasks = Vec::new();
    for number in 0..spec.idempotent_producers + spec.plain_producers {
        let is_idempotent = number < spec.idempotent_producers;
        let producer = Producer::new(client(format!("p{number}")), orders.clone(), is_idempotent);
        tasks.push(clients.spawn(producer.with_pace(Duration::from_micros(spec.batch_interval_us)).run()));
    }
    for number in 0..spec.consumers {
        let consumer = Consumer::new(client(format!("c{number}")), orders.clone(), number % 2 == 0);
        tasks.push(clients.spawn(consumer.run()));
    }
    let groups: Vec<_> = (0..spec.groups).map(group_name).collect();
    for (index, group) in groups.iter().enumerate() {
        for member in 0..spec.members {
            let reader =
                GroupReader::new(client(format!("r{index}.{member}")), group.clone(), orders.clone());
            tasks.push(clients.spawn(reader.run()));
        }
    }
    if spec.churn_permille > 0 {
        let operator = AdminOperator::new(client("op".to_owned()), orders.clone());
        tasks.push(clients.spawn(operator.with_action_permille(spec.churn_permille).run()));
    }
    let groups = if spec.members == 0 { Vec::new() } else { groups };
    RunningWorkload { tasks, topics: vec![orders], groups }
}

/// Returns the id of the scenario's consumer group number `index`. Group 0 is `READERS`, the default group of
/// cluster runs.
fn group_name(index: usize) -> String {
    if index == 0 { READERS.to_owned() } else { format!("{READERS}-{index}") }
}
