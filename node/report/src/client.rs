//! The client with which commands and the page ask the cluster.

use highwater_client::{Cluster, Dial, Login};
use highwater_platform::InnerDial;
use highwater_security::{SecureDial, Socket};
use std::io;

/// The cluster that a command talks to, or a node.
pub type Client = Cluster<Route>;

/// How a broker is reached.
#[derive(Clone, Debug)]
pub enum Route {
    /// Where it tells clients that it is.
    Told(SecureDial),
    /// As nodes reach each other.
    Inner(InnerDial),
}

impl Dial for Route {
    type Stream = Socket;

    fn login(&self) -> Option<&Login> {
        match self {
            Self::Told(dial) => dial.login(),
            Self::Inner(_) => None,
        }
    }

    async fn dial(&self, host: &str, port: u16) -> io::Result<Socket> {
        match self {
            Self::Told(dial) => dial.dial(host, port).await,
            Self::Inner(dial) => dial.dial(host, port).await,
        }
    }
}
