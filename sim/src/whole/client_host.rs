//! The simulated host on which all clients of a run execute.

use crate::whole::client::CLIENTS_HOST;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::{JoinHandle, NodeId};
use std::fmt;
use std::pin::Pin;

/// The madsim node at [`CLIENTS_HOST`].
#[derive(Clone)]
pub struct ClientHost(NodeHandle);

impl ClientHost {
    /// Adds the host to the current simulation.
    pub fn create() -> Self {
        let ip = CLIENTS_HOST.parse().expect("an address");
        Self(Handle::current().create_node().name("clients").ip(ip).build())
    }

    pub fn id(&self) -> NodeId {
        self.0.id()
    }

    /// Runs `client` as a task on this host.
    #[track_caller]
    pub fn spawn<T: Send + 'static>(
        &self,
        client: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        // madsim generates about 10 KB of task code for each type of future. Erasing the type shortens the build.
        let client: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(client);
        self.0.spawn(client)
    }
}

impl fmt::Debug for ClientHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClientHost").field(&self.id()).finish()
    }
}
