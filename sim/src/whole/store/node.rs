//! The object store client of one simulated node, which runs on madsim's clock.

use super::monitor::MonitoredStore;
use crate::shared::disk::SimDisk;
use crate::shared::tier::StoreClock;
use crate::whole::client::SimWorld;
use bytes::Bytes;
use highwater_broker::tiering::OpenStore;
use highwater_tier::names::ObjectName;
use highwater_tier::store::{ListedObject, Store, StoreError, StoreErrorKind, StoreFuture};
use std::fmt;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// The clock of the simulated object store. It does not advance when a run skips hours on the nodes' clocks.
#[derive(Debug)]
pub(crate) struct SimClock(Instant);

impl SimClock {
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }
}

impl StoreClock for SimClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn sleep_until(&self, deadline: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(tokio::time::sleep_until(self.0 + deadline))
    }
}

/// Returns the function with which the node on `disk` opens a bucket, or `None` if its cluster has no store.
pub(crate) fn open_store(world: &Arc<SimWorld>, node: i32, disk: &SimDisk) -> Option<OpenStore> {
    world.store()?;
    let world = Arc::downgrade(world);
    let disk = disk.clone();
    Some(Arc::new(move |settings| {
        let client = world.upgrade().and_then(|world| {
            let store = world.store()?;
            Some(store.find_bucket(&settings.url)?.client(store.client_number(node as usize), &store.monitor))
        });
        let client = client.ok_or_else(|| StoreError::new(StoreErrorKind::Rejected, "no such bucket"))?;
        Ok(Arc::new(NodeStore { client, node, world: world.clone(), disk: disk.clone() }))
    }))
}

/// A node's handle to the simulated object store. It traces each request. Before each upload, it copies the
/// partition's committed batches into the oracles' model of the log.
#[derive(Clone)]
struct NodeStore {
    client: MonitoredStore,
    node: i32,
    world: Weak<SimWorld>,
    disk: SimDisk,
}

impl fmt::Debug for NodeStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeStore").field("node", &self.node).finish_non_exhaustive()
    }
}

impl NodeStore {
    /// Runs a store request and traces its outcome. If the node's simulated disk is frozen, the node has lost
    /// power, so the request is never sent and never completes.
    fn send<T: Send + 'static>(
        &self,
        verb: &'static str,
        name: &str,
        request: StoreFuture<T>,
    ) -> StoreFuture<T> {
        let (this, name) = (self.clone(), name.to_owned());
        Box::pin(async move {
            if this.disk.is_frozen() {
                std::future::pending::<()>().await;
            }
            if verb == "PUT" {
                this.record_committed_for(&name);
            }
            let outcome = request.await;
            if let Some(world) = this.world.upgrade() {
                let text = outcome.as_ref().err().map_or("done", |error| &error.message);
                let client = this.client.client.node;
                world.trace().record(format_args!("node {client}: {verb} {name}: {text}"));
            }
            outcome
        })
    }

    /// Copies the committed batches of the partition that the object `name` belongs to into the oracles' model
    /// of the log, because uploaded records may be deleted from the disk before the next regular poll of the
    /// nodes. Returns `None` if the object belongs to no partition of this node, or the node has stopped.
    fn record_committed_for(&self, name: &str) -> Option<()> {
        let (world, object) = (self.world.upgrade()?, ObjectName::parse(name)?);
        let node = world.history().nodes.get(&self.node)?.upgrade()?;
        let partition = node.partition_table().get(object.partition)?;
        world.store()?.record_committed(&world, self.node, &partition);
        Some(())
    }
}

impl Store for NodeStore {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> StoreFuture<()> {
        self.send("PUT", name, self.client.put(name, parts))
    }

    fn put_new(&self, name: &str, body: Bytes) -> StoreFuture<()> {
        self.send("PUT", name, self.client.put_new(name, body))
    }

    fn get(&self, name: &str, range: Option<Range<u64>>) -> StoreFuture<Bytes> {
        self.send("GET", name, self.client.get(name, range))
    }

    fn delete(&self, name: &str) -> StoreFuture<()> {
        self.send("DELETE", name, self.client.delete(name))
    }

    fn list(&self, prefix: &str, after: Option<&str>) -> StoreFuture<Vec<ListedObject>> {
        self.send("LIST", prefix, self.client.list(prefix, after))
    }
}
