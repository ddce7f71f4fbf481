//! The answer of a poll on its way to the client. Its records count as returned only when the connection has taken it.

use super::CHARGE_BYTES_MAX;
use super::decoding::{no_turn, try_turn};
use crate::records::caller::{Caller, counted};
use crate::records::{Chunks, Gateway, Response};
use bytes::Bytes;
use highwater_broker::peers::calls::CallReceipt;
use highwater_rest::RestApiError;
use std::task::{Context, Poll};

/// A connection takes an answer of this size at once.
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
    let turn = is_huge.then(|| try_turn(&gateway.instances.huge_sending).ok_or_else(no_turn)).transpose()?;
    let body = counted(body, (share, turn));
    if body.len() > SMALL_BYTES_MAX {
        return Ok(Response::stream(
            media,
            Box::new(LargeAnswer { body: Some(body), receipt: Some(receipt) }),
        ));
    }
    receipt.confirm();
    Ok(Response::json(media, body))
}

/// One chunk. The connection asks for another only when it has room again, and drops this if the client leaves first.
struct LargeAnswer {
    body: Option<Bytes>,
    receipt: Option<CallReceipt>,
}

impl Chunks for LargeAnswer {
    fn poll_chunk(&mut self, _: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if self.body.is_none()
            && let Some(receipt) = self.receipt.take()
        {
            receipt.confirm();
        }
        Poll::Ready(self.body.take())
    }
}
