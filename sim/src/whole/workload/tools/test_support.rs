//! Runs a client in a simulation without brokers, for unit tests of the checks that clients make.

use crate::shared::rng::Rng;
use crate::whole::client::{SimClient, SimWorld, TopicInfo};
use crate::whole::client_host::ClientHost;
use crate::whole::history::OracleViolation;
use crate::whole::network::NetFaults;
use crate::whole::run::run_on_new_thread;
use highwater_protocol::Uuid;

pub(crate) fn topic() -> TopicInfo {
    TopicInfo { name: "orders".to_owned(), id: Uuid([1; 16]), partitions: 2 }
}

/// Runs `test` with a client of a simulated cluster whose only node never starts, and returns the first
/// violation.
pub(crate) fn violation_without_brokers<F: Future<Output = ()> + Send + 'static>(
    test: impl FnOnce(SimClient) -> F + Send + 'static,
) -> Option<OracleViolation> {
    let outcome = run_on_new_thread(0, &[], |world_slot| async move {
        let world = SimWorld::new(1, NetFaults::new(Rng::new(0), 0), false, false);
        *world_slot.lock() = Some(world.clone());
        let clients = ClientHost::create();
        let client = SimClient::new(&world, Rng::new(0), "client");
        clients.spawn(test(client)).await.expect("the task is never cancelled");
    });
    outcome.violation
}
