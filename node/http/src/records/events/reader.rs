//! The reader task, which fetches new records from one leader for all streams of its topics.

use super::link::{LeaderLink, decode};
use super::{TICK, with_state};
use crate::records::Gateway;
use highwater_client::{ClientError, offsets};
use highwater_core::ids::Offset;
use highwater_protocol::ErrorCode;
use highwater_rest::events::{PartitionSource, ReaderId};
use std::sync::Arc;

pub(super) async fn run(gateway: Arc<Gateway>, id: ReaderId) {
    let link = LeaderLink::to(id.leader);
    let mut round = 0_usize;
    while let Some(assignment) = with_state(&gateway, |state| state.hub.assignment(id)) {
        round = round.wrapping_add(1);
        let read = async {
            let heads = find_heads(&gateway, &link, assignment).await?;
            fetch(&gateway, &link, heads, round).await
        };
        if let Err(error) = read.await {
            tracing::debug!(leader = %id.leader, %error, "a fetch for streams has failed");
            tokio::time::sleep(TICK).await;
        }
    }
}

/// Looks up the unknown heads, and returns the partitions whose head is now known.
async fn find_heads(
    gateway: &Arc<Gateway>,
    link: &LeaderLink,
    assignment: Vec<(PartitionSource, Option<Offset>)>,
) -> Result<Vec<(PartitionSource, Offset)>, ClientError> {
    let mut heads = Vec::with_capacity(assignment.len());
    let mut unknown = Vec::new();
    for (source, head) in assignment {
        match head {
            Some(head) => heads.push((source, head)),
            None => unknown.push(source),
        }
    }
    if unknown.is_empty() {
        return Ok(heads);
    }
    let found = link.offsets(gateway, &unknown, offsets::LATEST).await?;
    with_state(gateway, |state| {
        for (source, found) in unknown.into_iter().zip(found) {
            match found {
                Ok(head) => {
                    state.hub.init_head(&source, head);
                    heads.push((source, head));
                }
                Err(_) => state.hub.on_fetch_failed(&source),
            }
        }
    });
    heads.sort_unstable_by_key(|(source, _)| source.partition);
    Ok(heads)
}

/// `heads` is sorted by partition.
async fn fetch(
    gateway: &Arc<Gateway>,
    link: &LeaderLink,
    mut heads: Vec<(PartitionSource, Offset)>,
    round: usize,
) -> Result<(), ClientError> {
    let Some(first) = round.checked_rem(heads.len()) else {
        return Err(ClientError::kafka(ErrorCode::LeaderNotAvailable));
    };
    // Rotate for fairness: a leader fills its response in request order, and only the first batch may exceed the
    // limits.
    heads.rotate_left(first);
    let fetched = link.fetch(gateway, &heads).await?;
    heads.rotate_right(first);
    for (partition, data) in fetched {
        let Ok(at) = heads.binary_search_by_key(&partition, |(source, _)| source.partition) else { continue };
        let (source, head) = &heads[at];
        let log_start = Offset(data.log_start_offset);
        let is_blocked_by_transaction = data.last_stable_offset < data.high_watermark;
        let page = decode(gateway, partition.topic_id, data, *head).await;
        with_state(gateway, |state| match page {
            Ok(page) => state.hub.on_fetched(source, page, log_start, is_blocked_by_transaction),
            Err(ErrorCode::OffsetOutOfRange | ErrorCode::CorruptMessage) => state.hub.on_head_lost(source),
            Err(_) => state.hub.on_fetch_failed(source),
        });
    }
    Ok(())
}
