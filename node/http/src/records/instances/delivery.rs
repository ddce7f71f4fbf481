//! Sends a poll's response. Its records count as delivered only once the connection has accepted the response.

use super::CHARGE_BYTES_MAX;
use super::decoding::{no_permit_error, try_permit};
use crate::records::caller::{Caller, attach_share};
use crate::records::{ChunkSource, Gateway, Response};
use bytes::Bytes;
use highwater_broker::peers::calls::CallReceipt;
use highwater_rest::RestApiError;
use std::task::{Context, Poll};

/// A connection accepts a response of up to this size without blocking.
const SMALL_BYTES_MAX: usize = 64 << 10;

pub(super) fn deliver(
    gateway: &Gateway,
    caller: &Caller,
    media: &'static str,
    body: Bytes,
    receipt: CallReceipt,
) -> Result<Response, RestApiError> {
    caller.check_login()?;
    let share = gateway.instances.sending.take(caller, body.len().min(CHARGE_BYTES_MAX))?;
    let is_huge = body.len() > CHARGE_BYTES_MAX;
    let permit = is_huge
        .then(|| try_permit(&gateway.instances.huge_sending).ok_or_else(no_permit_error))
        .transpose()?;
    let body = attach_share(body, (share, permit));
    if body.len() > SMALL_BYTES_MAX {
        return Ok(Response::stream(
            media,
            Box::new(LargeResponse { body: Some(body), receipt: Some(receipt) }),
        ));
    }
    receipt.confirm();
    Ok(Response::json(media, body))
}

/// A body of one chunk. The connection polls for a second chunk only after it has drained its buffer, which
/// confirms the delivery. If the client disconnects first, the receipt is dropped unconfirmed.
struct LargeResponse {
    body: Option<Bytes>,
    receipt: Option<CallReceipt>,
}

impl ChunkSource for LargeResponse {
    fn poll_chunk(&mut self, _: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if self.body.is_none()
            && let Some(receipt) = self.receipt.take()
        {
            receipt.confirm();
        }
        Poll::Ready(self.body.take())
    }
}
