//! Serves a scrape of `/metrics` in bounded time, even while the disk is slow or stalled, when metrics matter most.
//!
//! A write holds its partition's lock and a thread of the node's runtime. A task on that runtime therefore collects the
//! partition metrics, one collection at a time. After a timeout, the scrape combines the previous collection with
//! current counters.

use crate::lag::{self, GroupLags};
use crate::metrics::{Metrics, Part};
use crate::process::Process;
use crate::{HANDLER_TASK_NAME, Stage};
use highwater_net_tcp::contain_task;
use parking_lot::Mutex;
use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

/// Half of the time that Prometheus gives a scrape by default.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A scrape omits older partition metrics, and the alert `HighwaterNodeStalled` fires.
const AGE_MAX: Duration = Duration::from_secs(120);

/// The scrapes of one node.
#[derive(Debug)]
pub(crate) struct Scrapes {
    /// Locked for the duration of a collection.
    collection_lock: Arc<tokio::sync::Mutex<()>>,
    last: Arc<Mutex<Collected>>,
}

/// The encoded partition metrics of one collection.
#[derive(Clone, Debug)]
struct Collected {
    started_at: Instant,
    lines: String,
}

impl Scrapes {
    pub(crate) fn new() -> Self {
        let empty = Collected { started_at: Instant::now(), lines: String::new() };
        Self { collection_lock: Arc::default(), last: Arc::new(Mutex::new(empty)) }
    }

    /// Renders all metrics in the Prometheus text format.
    pub(crate) async fn render(
        &self,
        process: &Process,
        stage: Stage,
        node_runtime: &Handle,
    ) -> Result<String, fmt::Error> {
        let mut partitions = String::new();
        let mut age = Duration::ZERO;
        if stage.running().is_some() {
            if let Ok(collected) = timeout(WAIT_MAX, self.collect(stage.clone(), node_runtime)).await {
                collected?;
            }
            let last = self.last.lock().clone();
            age = last.started_at.elapsed();
            if age <= AGE_MAX {
                partitions = last.lines;
            }
        }
        let mut output = lines(stage, Part::Counters { process: process.clone(), partitions_age: age })?;
        output.push_str(&partitions);
        text::encode_eof(&mut output)?;
        Ok(output)
    }

    /// Runs a new collection. Once started, it completes even if the caller is cancelled.
    async fn collect(&self, stage: Stage, node_runtime: &Handle) -> fmt::Result {
        let guard = self.collection_lock.clone().lock_owned().await;
        let last = self.last.clone();
        let collection = async move {
            let _guard = guard;
            let started_at = Instant::now();
            let lags = match stage.running() {
                Some(running) => lag::coordinated_group_lags(&running.node).await,
                None => GroupLags::new(),
            };
            let lines = lines(stage, Part::Partitions(lags))?;
            *last.lock() = Collected { started_at, lines };
            Ok(())
        };
        // A collection that panics fails this scrape, and nothing else.
        node_runtime.spawn(contain_task(HANDLER_TASK_NAME, collection)).await.unwrap_or(Err(fmt::Error))
    }
}

fn lines(stage: Stage, part: Part) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Metrics::new(stage, part)));
    let mut lines = String::new();
    text::encode_registry(&mut lines, &registry)?;
    Ok(lines)
}
