//! Counts the clients that one process has for the source clusters of its mirrors.

use crate::whole::network::{SimDial, SimStream};
use highwater_client::Dial;
use highwater_mirror_link::{OpenSource, SourceDial};
use std::io;
use std::sync::Arc;

/// Each client of a source cluster holds a reference to the counter, so the reference count shows how many remain.
#[derive(Debug, Default)]
pub(super) struct SourceClients(Arc<()>);

impl SourceClients {
    pub(super) fn count(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }

    /// Returns the function with which a node creates its counted clients, which connect through `dial`.
    pub(super) fn opener(&self, dial: SimDial) -> OpenSource {
        let counter = Arc::downgrade(&self.0);
        Arc::new(move |_| {
            Ok(SourceDial::new(CountedDial { dial: dial.clone(), _counter: counter.upgrade() }))
        })
    }
}

struct CountedDial {
    dial: SimDial,
    _counter: Option<Arc<()>>,
}

impl Dial for CountedDial {
    type Stream = SimStream;

    async fn dial(&self, host: &str, port: u16) -> io::Result<SimStream> {
        self.dial.dial(host, port).await
    }
}
