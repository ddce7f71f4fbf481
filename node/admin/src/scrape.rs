//! One scrape of `/metrics`. It answers in time also while the disk is slow or stalls, because that is when it matters.
//!
//! A write holds its partition's lock, and a thread of the node's runtime. So the figures of partitions are collected by a task on
//! that runtime, one collection at a time. If that takes too long, the scrape shows those of the last one beside fresh counters.

use crate::lag::{self, GroupLags};
use crate::metrics::{Metrics, Part};
use crate::process::Process;
use crate::{PAGE, Stage};
use highwater_core::sync::Mutex;
use highwater_net_tcp::contain_task;
use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

/// Half of the time that Prometheus gives a scrape by default.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Older figures are left out, and the alert `HighwaterNodeStalled` fires.
const AGE_MAX: Duration = Duration::from_secs(120);

/// The scrapes of one node.
#[derive(Debug)]
pub(crate) struct Scrapes {
    /// Held by the collection that runs.
    turn: Arc<tokio::sync::Mutex<()>>,
    last: Arc<Mutex<Collected>>,
}

/// The figures of the partitions, as lines of the page.
#[derive(Clone, Debug)]
struct Collected {
    began: Instant,
    lines: String,
}

impl Scrapes {
    pub(crate) fn new() -> Self {
        let nothing = Collected { began: Instant::now(), lines: String::new() };
        Self { turn: Arc::default(), last: Arc::new(Mutex::new(nothing)) }
    }

    /// Everything that is measured, in Prometheus' text form.
    pub(crate) async fn page(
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
            age = last.began.elapsed();
            if age <= AGE_MAX {
                partitions = last.lines;
            }
        }
        let mut page = lines(stage, Part::Counters { process: process.clone(), partitions_age: age })?;
        page.push_str(&partitions);
        text::encode_eof(&mut page)?;
        Ok(page)
    }

    /// Collects anew. Once begun, the collection goes on also if nobody waits for it.
    async fn collect(&self, stage: Stage, node_runtime: &Handle) -> fmt::Result {
        let turn = self.turn.clone().lock_owned().await;
        let last = self.last.clone();
        let collection = async move {
            let _turn = turn;
            let began = Instant::now();
            let lags = match stage.running() {
                Some(running) => lag::of_coordinator(&running.node).await,
                None => GroupLags::new(),
            };
            let lines = lines(stage, Part::Partitions(lags))?;
            *last.lock() = Collected { began, lines };
            Ok(())
        };
        // A collection that panics fails this scrape, and nothing else.
        node_runtime.spawn(contain_task(PAGE, collection)).await.unwrap_or(Err(fmt::Error))
    }
}

fn lines(stage: Stage, part: Part) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Metrics::new(stage, part)));
    let mut lines = String::new();
    text::encode_registry(&mut lines, &registry)?;
    Ok(lines)
}
