//! Consumer instances of version 2.
//!
//! ```text
//!  any node: entrance ── Question ──▶ the node that created it: home ──▶ the instance's task ──▶ coordinator, leaders
//! ```
//!
//! An instance stays on the node that created it, and the others find it by asking. So it outlives each move of its group's
//! coordinator, which need not have an HTTP port. Requests take the same way if entrance and home are one node.

mod coordinator;
mod decoding;
mod delivery;
mod entrance;
mod fetches;
mod home;
mod instance;
mod membership;
mod messages;
mod poll;
mod positions;
mod source;
mod tenure;

pub(crate) use entrance::answer;

use super::caller::{Allowance, Limit};
use super::{Client, Setup};
use highwater_client::{BrokerId, ClientError, ClientOptions, ClusterOptions, Connection};
use highwater_core::sorted::SortedMap;
use highwater_core::sync::Mutex;
use highwater_rest::{RestApiError, RestErrorCode};
use messages::InstanceId;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

/// The pause before something is tried again.
const BACKOFF: Duration = Duration::from_millis(50);
/// How long a broker may take for one answer.
const ANSWER_MAX: Duration = Duration::from_secs(5);
/// How long instances may take to leave their groups.
const LEAVE_MAX: Duration = Duration::from_secs(2);
/// The maximum time for which a poll waits for records, including its time in the instance's queue.
const POLL_WAIT_MAX: Duration = Duration::from_secs(25);
/// The memory for records that are being read, and as much again for answers that clients have yet to take. A user gets half.
const MEMORY_BYTES_MAX: usize = 128 << 20;
/// One fetch or answer counts for at most this, so that a huge record cannot block its partition.
const CHARGE_BYTES_MAX: usize = MEMORY_BYTES_MAX / 4;
/// The most large fetches under way. Further ones are small.
const LARGE_FETCHES_MAX: usize = 32;
/// Each may meet a huge record before its size is known.
const DECOMPRESSIONS_MAX: usize = 2;

/// The instances of one node, and where it has found others.
#[derive(Debug)]
pub(crate) struct Instances {
    residents: Mutex<SortedMap<InstanceId, home::Resident>>,
    elsewhere: Mutex<SortedMap<InstanceId, BrokerId>>,
    tenure: tenure::Tenure,
    client: Client,
    count: Arc<Allowance>,
    reading: Arc<Allowance>,
    sending: Arc<Allowance>,
    large_fetches: Semaphore,
    decompressions: Semaphore,
    /// One permit each: for a huge record of an instance here, and for a huge answer to a client here.
    huge_reading: Arc<Semaphore>,
    huge_sending: Arc<Semaphore>,
}

impl Instances {
    pub(crate) fn new(setup: &Setup) -> Self {
        tokio::spawn(home::serve(setup.gateway.clone(), setup.node.peer_calls().serve()));
        tokio::spawn(tenure::watch(setup.gateway.clone()));
        let memory = |what| Allowance::half_per_user(what, MEMORY_BYTES_MAX);
        Self {
            residents: Mutex::default(),
            elsewhere: Mutex::default(),
            tenure: tenure::Tenure::default(),
            client: setup.new_client(client_options()),
            count: Allowance::new(
                "consumer instances",
                setup.node_limit(|settings| settings.instances_max, "highwater.http.max.consumers"),
                Limit {
                    max: setup.settings.instances_per_user_max,
                    setting: "highwater.http.max.consumers.per.user",
                },
            ),
            reading: memory("bytes in running polls"),
            sending: memory("bytes in unread answers of polls"),
            large_fetches: Semaphore::new(LARGE_FETCHES_MAX),
            decompressions: Semaphore::new(DECOMPRESSIONS_MAX),
            huge_reading: Arc::new(Semaphore::new(1)),
            huge_sending: Arc::new(Semaphore::new(1)),
        }
    }

    /// Ends all instances, so that their groups need not wait for a session timeout.
    pub(crate) async fn close(&self) {
        self.residents.lock().clear();
        let deadline = Instant::now() + LEAVE_MAX;
        while self.count.used() > 0 && Instant::now() < deadline {
            sleep(BACKOFF).await;
        }
    }

    /// A connection for one instance. Answers come in order, so on a shared one a waiting request would delay others.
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
    let client = ClientOptions { connect_max: ANSWER_MAX / 2, request_max: ANSWER_MAX, ..Default::default() };
    ClusterOptions { client, call_max: ANSWER_MAX, retry_backoff: BACKOFF, ..Default::default() }
}

fn unavailable(why: impl std::fmt::Display) -> RestApiError {
    RestApiError::new(RestErrorCode::Unavailable, format!("{why}. Try again."))
}
