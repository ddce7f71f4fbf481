//! Consumer instances of version 2 of the REST API.
//!
//! ```text
//! any node: routing ── PeerRequest ──▶ home node ──▶ the instance's task ──▶ coordinator, leaders
//! ```
//!
//! An instance stays on its home node, the node that created it, and other nodes locate it by a query. It therefore
//! survives moves of its group's coordinator, which need not have an HTTP port. Local requests take the same path.

mod coordinator;
mod decoding;
mod delivery;
mod fetches;
mod home;
mod instance;
mod membership;
mod messages;
mod ownership;
mod poll;
mod positions;
mod routing;
mod source;

pub(crate) use routing::handle;

use super::caller::{Budget, Limit};
use super::{Client, Setup};
use highwater_client::{BrokerId, ClientError, ClientOptions, ClusterOptions, Connection};
use highwater_core::sorted::SortedMap;
use highwater_rest::{RestApiError, RestErrorCode};
use messages::InstanceId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// The delay before a retry.
const BACKOFF: Duration = Duration::from_millis(50);
/// The timeout of one request to a broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long instances may take to leave their groups.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum time for which a poll waits for records, including its time in the instance's queue.
const POLL_WAIT_MAX: Duration = Duration::from_secs(25);
/// The memory limit for running polls, and separately for responses that clients have not read. A user gets half.
const MEMORY_BYTES_MAX: usize = 128 << 20;
/// The maximum memory charge of one fetch or response, so that a huge record cannot block its partition.
const CHARGE_BYTES_MAX: usize = MEMORY_BYTES_MAX / 4;
/// The maximum number of large fetches in flight. Further fetches use a small size limit.
const LARGE_FETCHES_MAX: usize = 32;
/// The maximum number of concurrent decompressions. Each may yield a huge record before its size is known.
const DECOMPRESSIONS_MAX: usize = 2;

/// The instances of one node, their shared limits, and the cached home nodes of remote instances.
#[derive(Debug)]
pub(crate) struct Instances {
    entries: Mutex<SortedMap<InstanceId, home::InstanceEntry>>,
    remote_homes: Mutex<SortedMap<InstanceId, BrokerId>>,
    ownership: ownership::Ownership,
    client: Client,
    count: Arc<Budget>,
    reading: Arc<Budget>,
    sending: Arc<Budget>,
    large_fetches: Semaphore,
    decompressions: Semaphore,
    /// One permit each: for decoding a huge record, and for sending a huge response to a client.
    huge_reading: Arc<Semaphore>,
    huge_sending: Arc<Semaphore>,
}

impl Instances {
    pub(crate) fn new(setup: &Setup) -> Self {
        tokio::spawn(home::serve(setup.gateway.clone(), setup.node.peer_calls().serve()));
        tokio::spawn(ownership::watch(setup.gateway.clone()));
        let memory = |what| Budget::half_per_user(what, MEMORY_BYTES_MAX);
        Self {
            entries: Mutex::default(),
            remote_homes: Mutex::default(),
            ownership: ownership::Ownership::default(),
            client: setup.new_client(client_options()),
            count: Budget::new(
                "consumer instances",
                setup.node_limit(|settings| settings.instances_max, "highwater.http.max.consumers"),
                Limit {
                    max: setup.settings.instances_per_user_max,
                    setting: "highwater.http.max.consumers.per.user",
                },
            ),
            reading: memory("bytes in running polls"),
            sending: memory("bytes in unread responses of polls"),
            large_fetches: Semaphore::new(LARGE_FETCHES_MAX),
            decompressions: Semaphore::new(DECOMPRESSIONS_MAX),
            huge_reading: Arc::new(Semaphore::new(1)),
            huge_sending: Arc::new(Semaphore::new(1)),
        }
    }

    /// Ends all instances, so that their groups need not wait for a session timeout.
    pub(crate) async fn close(&self) {
        self.entries.lock().clear();
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        while self.count.used() > 0 && Instant::now() < deadline {
            sleep(BACKOFF).await;
        }
    }

    /// Opens a connection for one instance. Responses arrive in order, so a long poll would block a shared
    /// connection.
    async fn connect(&self, broker: BrokerId) -> Result<Connection, ClientError> {
        let options = &self.client.options().client;
        if let Ok(connection) = self.client.dedicated(broker, options.clone()).await {
            return Ok(connection);
        }
        // The broker may have come back at another address.
        self.client.refresh(Some(&[])).await?;
        self.client.dedicated(broker, options.clone()).await
    }
}

fn client_options() -> ClusterOptions {
    let client = ClientOptions {
        connect_max: REQUEST_TIMEOUT / 2,
        request_max: REQUEST_TIMEOUT,
        ..Default::default()
    };
    ClusterOptions { client, call_max: REQUEST_TIMEOUT, retry_backoff: BACKOFF, ..Default::default() }
}

fn unavailable(reason: impl std::fmt::Display) -> RestApiError {
    RestApiError::new(RestErrorCode::Unavailable, format!("{reason}. Try again."))
}
