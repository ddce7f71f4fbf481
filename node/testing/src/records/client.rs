//! An in-process client of the fault-free listeners. It needs no TLS, and uses the cluster's credentials.

use crate::World;
use crate::nodes::ClientRole;
use crate::proxy::Proxy;
use crate::world::INTERNAL_CLIENT_ID;
use highwater_client::{Cluster as Client, ClusterOptions, Dial, Login, Secret};
use std::io;
use std::time::Duration;
use tokio::io::DuplexStream;

/// Short, because a retry costs little in memory, and a test is waiting.
const RETRY_BACKOFF: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Writes go through the proxies, so that the timeline has their records. They may create topics.
    Write,
    /// Reads bypass the proxies. Each assertion rereads its topic, which the timeline would show as a redelivery.
    Read,
}

pub(super) struct LocalDial {
    world: World,
    purpose: Purpose,
    login: Option<Login>,
}

pub(super) fn connect(world: &World, purpose: Purpose) -> Client<LocalDial> {
    let mut options = ClusterOptions {
        allow_auto_topic_creation: purpose == Purpose::Write,
        retry_backoff: RETRY_BACKOFF,
        ..ClusterOptions::default()
    };
    INTERNAL_CLIENT_ID.clone_into(&mut options.client.client_id);
    let account = world.shared.access.login.as_ref();
    let login =
        account.map(|account| Login::Plain(account.user().to_owned(), Secret(account.password().into())));
    Client::new(LocalDial { world: world.clone(), purpose, login }, &world.fault_free_bootstrap(), options)
        .expect("the cluster's addresses have a host and a port")
}

impl Dial for LocalDial {
    type Stream = DuplexStream;

    async fn dial(&self, _host: &str, port: u16) -> io::Result<DuplexStream> {
        let role = ClientRole::FaultFree;
        let shared = &self.world.shared;
        let mut connected = shared.machines.iter().filter(|machine| !shared.network.is_isolated(machine.id));
        let machine = connected
            .find(|machine| machine.address(role).port() == port)
            .ok_or(io::ErrorKind::HostUnreachable)?;
        match self.purpose {
            Purpose::Write => {
                Ok(Proxy { machine: machine.clone(), shared: shared.clone(), role }.connect_in_process())
            }
            Purpose::Read => machine.connect(role).ok_or_else(|| io::ErrorKind::ConnectionRefused.into()),
        }
    }

    fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }
}
