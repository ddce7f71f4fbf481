//! The worker task, which sends the requests of lagging streams to one leader, one at a time.

use super::link::{LeaderLink, decode};
use super::{TICK, with_state};
use crate::records::Gateway;
use highwater_client::{ClientError, offsets};
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use highwater_rest::events::{LeaderJob, LeaderQuery, LeaderReply, PartitionSource, QueueId, RecordPage};
use std::sync::Arc;

pub(super) async fn run(gateway: Arc<Gateway>, queue: QueueId) {
    let leader = queue.leader;
    let link = with_state(&gateway, |state| {
        let spare = state.spare_links.iter().position(|link| link.leader == leader);
        spare.map_or_else(|| LeaderLink::to(leader), |at| state.spare_links.swap_remove(at))
    });
    while let Some(job) = with_state(&gateway, |state| state.hub.next_job(queue)) {
        let response = match query_leader(&gateway, &link, &job).await {
            Ok(response) => response,
            Err(ClientError::Kafka(code, _)) if code != ErrorCode::BrokerNotAvailable => {
                LeaderReply::Failed(code)
            }
            Err(error) => {
                tracing::debug!(%leader, %error, "a request for a stream has failed");
                // The other jobs for this leader would fail as well.
                tokio::time::sleep(TICK).await;
                LeaderReply::Failed(ErrorCode::BrokerNotAvailable)
            }
        };
        with_state(&gateway, |state| state.hub.finish_job(&job, response));
    }
    gateway.streams.state.lock().spare_links.push(link);
}

async fn query_leader(
    gateway: &Gateway,
    link: &LeaderLink,
    job: &LeaderJob,
) -> Result<LeaderReply, ClientError> {
    let source = &job.source;
    let found = match job.query {
        LeaderQuery::EpochEnd(epoch) => link.epoch_end(gateway, source, epoch).await?,
        LeaderQuery::Verify(offset, epoch) => verify(gateway, link, job, offset, epoch).await?,
        LeaderQuery::Offset { time, head, back } => {
            let found = offset(gateway, link, source, time).await?;
            let found = if found < Offset::ZERO { head } else { found };
            match back {
                0 => found,
                _ => {
                    found.plus(-i64::from(back)).max(offset(gateway, link, source, offsets::EARLIEST).await?)
                }
            }
        }
        LeaderQuery::Records(from) => match page(gateway, link, source, from).await {
            Err(ClientError::Kafka(ErrorCode::OffsetOutOfRange, _)) => {
                offset(gateway, link, source, offsets::EARLIEST).await?
            }
            page => return page.map(LeaderReply::Page),
        },
    };
    Ok(LeaderReply::Offset(found))
}

async fn verify(
    gateway: &Gateway,
    link: &LeaderLink,
    job: &LeaderJob,
    offset: Offset,
    epoch: LeaderEpoch,
) -> Result<Offset, ClientError> {
    let source = &job.source;
    let log_end = link.epoch_end(gateway, source, source.epoch).await?;
    if let Some(end) = job.verified_end(offset, epoch, log_end) {
        return Ok(end);
    }
    let epoch_start = link.epoch_end(gateway, source, LeaderEpoch(source.epoch.0 - 1)).await?;
    Ok(epoch_start.max(Offset::ZERO))
}

async fn page(
    gateway: &Gateway,
    link: &LeaderLink,
    source: &PartitionSource,
    offset: Offset,
) -> Result<RecordPage, ClientError> {
    let (_, data) =
        link.fetch(gateway, &[(source.clone(), offset)]).await?.pop().ok_or(ClientError::Correlation)?;
    let readable_from = Offset(data.readable_from);
    if data.error_code == ErrorCode::CorruptMessage && readable_from > offset {
        return Ok(RecordPage::damaged(offset, readable_from));
    }
    decode(gateway, source.partition.topic_id, data, offset).await.map_err(ClientError::kafka)
}

async fn offset(
    gateway: &Gateway,
    link: &LeaderLink,
    source: &PartitionSource,
    time: Timestamp,
) -> Result<Offset, ClientError> {
    let found = link.offsets(gateway, std::slice::from_ref(source), time).await?.pop();
    found.ok_or(ClientError::Correlation)?.map_err(ClientError::kafka)
}
