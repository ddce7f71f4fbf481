//! Reads fixed ranges chunk by chunk, while a task fetches one response ahead.

use super::{Chunk, Fetch, Gap, OffsetRanges, PartitionRecords, RecordReader};
use highwater_cluster_client::CliError;
use std::collections::VecDeque;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// A read of fixed ranges. It holds at most two fetches, and dropping it stops the fetching.
#[derive(Debug)]
pub struct Scan {
    fetches: mpsc::Receiver<Fetch>,
    /// `None` after the scan has ended.
    fetcher: Option<JoinHandle<Result<(), CliError>>>,
    partitions: VecDeque<PartitionRecords>,
    gaps: VecDeque<Gap>,
}

/// The events of each partition arrive in the order of their offsets.
#[derive(Debug)]
pub enum ScanEvent {
    Records(Chunk),
    Gap(Gap),
}

impl RecordReader {
    /// Starts to read `ranges`.
    pub fn scan(&self, ranges: &OffsetRanges) -> Scan {
        let mut stream = self.stream(ranges);
        let (sender, fetches) = mpsc::channel(1);
        let fetcher = tokio::spawn(async move {
            while !stream.is_finished() {
                let Ok(slot) = sender.reserve().await else { break };
                let fetch = stream.poll().await?;
                if let Some(topic) = fetch.recreated.first() {
                    return Err(CliError::new(format!(
                        "topic {topic} was deleted and created again; repeat the request"
                    )));
                }
                slot.send(fetch);
            }
            Ok(())
        });
        Scan { fetches, fetcher: Some(fetcher), partitions: VecDeque::new(), gaps: VecDeque::new() }
    }
}

impl Scan {
    /// Returns the next event, or `None` once every offset was covered by a chunk or a gap.
    pub async fn next(&mut self) -> Result<Option<ScanEvent>, CliError> {
        // Decoding keeps the thread busy, so let the fetcher and other requests run between chunks.
        tokio::task::yield_now().await;
        loop {
            if let Some(gap) = self.gaps.pop_front() {
                return Ok(Some(ScanEvent::Gap(gap)));
            }
            while let Some(partition) = self.partitions.front_mut() {
                if let Some(chunk) = partition.next_chunk()? {
                    return Ok(Some(ScanEvent::Records(chunk)));
                }
                self.partitions.pop_front();
            }
            let Some(fetch) = self.fetches.recv().await else { break };
            self.partitions = fetch.partitions.into();
            self.gaps = fetch.gaps.into();
            // Let the fetcher send its next request now, so that the round trip overlaps with the first chunk.
            tokio::task::yield_now().await;
        }
        if let Some(fetcher) = self.fetcher.take() {
            fetcher.await.map_err(CliError::new)??;
        }
        Ok(None)
    }
}

impl Drop for Scan {
    fn drop(&mut self) {
        if let Some(fetcher) = &self.fetcher {
            fetcher.abort();
        }
    }
}
