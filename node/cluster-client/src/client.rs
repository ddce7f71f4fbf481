//! The client with which commands and the page ask the cluster.

use highwater_client::{ClientError, Cluster, Dial, Login, Topic};
use highwater_protocol::ErrorCode;
use highwater_security::{MaybeTlsStream, SecureDial};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

/// The cluster that a command talks to, or a node.
pub type Client = Cluster<Route>;

/// How long a topic may be unknown: one that was just made is known to the broker that said so, and to the others in a
/// moment.
const UNKNOWN_MAX: Duration = Duration::from_secs(1);
const UNKNOWN_BACKOFF: Duration = Duration::from_millis(50);

/// A topic that somebody has typed. [`Cluster::topic`] would wait long for a misspelt one.
pub async fn named_topic(cluster: &Client, name: &str) -> Result<Arc<Topic>, ClientError> {
    let begun = Instant::now();
    while let Err(unknown @ ClientError::Kafka(ErrorCode::UnknownTopicOrPartition, _)) =
        cluster.refresh(Some(&[name])).await
    {
        if begun.elapsed() >= UNKNOWN_MAX {
            return Err(unknown);
        }
        tokio::time::sleep(UNKNOWN_BACKOFF).await;
    }
    cluster.topic(name).await
}

/// How a broker is reached.
#[derive(Clone, Debug)]
pub enum Route {
    /// Where it tells clients that it is.
    Told(SecureDial),
    /// As nodes reach each other.
    Inner(Arc<dyn InnerRoute>),
}

/// The dial of a node's own client. It is known only by this trait, because its type would bring the whole broker along.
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
            Self::Told(dial) => dial.login(),
            Self::Inner(_) => None,
        }
    }

    async fn dial(&self, host: &str, port: u16) -> io::Result<MaybeTlsStream> {
        match self {
            Self::Told(dial) => dial.dial(host, port).await,
            Self::Inner(dial) => dial.connect(host, port).await,
        }
    }
}
