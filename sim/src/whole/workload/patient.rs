//! Support for clients that wait longer than a broker's own timeouts, and so receive its timeout errors.

use crate::whole::client::{BROKER_PORT, CLIENTS_HOST, SimClient, SimWorld};
use crate::whole::network::SimDial;
use highwater_client::{ClientOptions, Connection};
use std::pin::pin;
use std::time::Duration;

/// How long such a client waits for a response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// How often a waiting client checks for suspended nodes. It is less than the shortest suspension.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time that a client waited for a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ResponseTime {
    pub(crate) elapsed: Duration,
    was_node_suspended: bool,
}

impl ResponseTime {
    /// Whether the response took longer than `limit`, although no suspended node can have delayed it.
    pub(crate) fn exceeds(self, limit: Duration) -> bool {
        !self.was_node_suspended && self.elapsed > limit
    }
}

/// Connects to `host` with a request timeout that exceeds the schema registry's. Backs off and returns `None`
/// if that fails.
pub(crate) async fn connect(client: &mut SimClient, host: &str) -> Option<Connection> {
    let local_ip = CLIENTS_HOST.parse().expect("an address");
    let dial = SimDial { faults: client.world.net.clone(), local_ip, disk: None };
    let options = ClientOptions {
        client_id: client.name.clone(),
        connect_max: Duration::from_secs(1),
        request_max: REQUEST_TIMEOUT,
        ..ClientOptions::default()
    };
    let connection = Box::pin(Connection::connect(&dial, host, BROKER_PORT, options)).await.ok();
    if connection.is_none() {
        client.back_off().await;
    }
    connection
}

/// Awaits `response`, and measures how long it takes.
pub(crate) async fn timed<T>(world: &SimWorld, response: impl Future<Output = T>) -> (T, ResponseTime) {
    let sent_at = world.now();
    let mut response = pin!(response);
    let mut was_node_suspended = false;
    loop {
        was_node_suspended |= world.history().suspended_nodes > 0;
        if let Ok(response) = tokio::time::timeout(POLL_INTERVAL, &mut response).await {
            return (response, ResponseTime { elapsed: world.now().since(sent_at), was_node_suspended });
        }
    }
}
