//! The client through which the commands and the web UI send requests to the cluster.

use highwater_client::{ClientError, Cluster, Dial, Login, Topic};
use highwater_protocol::ErrorCode;
use highwater_security::{MaybeTlsStream, SecureDial};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

/// The cluster client of a command or of a node.
pub type Client = Cluster<Route>;

/// How long to retry an unknown topic. The metadata of a new topic takes a moment to reach all brokers.
const UNKNOWN_MAX: Duration = Duration::from_secs(1);
const UNKNOWN_BACKOFF: Duration = Duration::from_millis(50);

/// Looks up a topic name from user input. Unlike [`Cluster::topic`], this fails quickly if the name is misspelt.
pub async fn named_topic(cluster: &Client, name: &str) -> Result<Arc<Topic>, ClientError> {
    let started_at = Instant::now();
    while let Err(unknown @ ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _)) =
        cluster.refresh(Some(&[name])).await
    {
        if started_at.elapsed() >= UNKNOWN_MAX {
            return Err(unknown);
        }
        tokio::time::sleep(UNKNOWN_BACKOFF).await;
    }
    cluster.topic(name).await
}

/// How a broker is reached.
#[derive(Clone, Debug)]
pub enum Route {
    /// Through its advertised client address.
    Advertised(SecureDial),
    /// Through the route that nodes use between each other.
    Inner(Arc<dyn InnerRoute>),
}

/// The dialer of a node's internal client. The trait avoids a dependency on the whole broker.
pub trait InnerRoute: fmt::Debug + Send + Sync {
    /// As [`Dial::dial`].
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Connecting<'a>;
}

/// A connection that is being made.
pub type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<MaybeTlsStream>> + Send + 'a>>;

impl<D: Dial<Stream = MaybeTlsStream> + fmt::Debug> InnerRoute for D {
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> Connecting<'a> {
        Box::pin(self.dial(host, port))
    }
}

impl Dial for Route {
    type Stream = MaybeTlsStream;

    fn login(&self) -> Option<&Login> {
        match self {
            Self::Advertised(dial) => dial.login(),
            Self::Inner(_) => None,
        }
    }

    async fn dial(&self, host: &str, port: u16) -> io::Result<MaybeTlsStream> {
        match self {
            Self::Advertised(dial) => dial.dial(host, port).await,
            Self::Inner(dial) => dial.connect(host, port).await,
        }
    }
}
