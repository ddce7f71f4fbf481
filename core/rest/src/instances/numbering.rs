//! Numbered polls, which let an instance detect that a response was lost after it had left the node.
//!
//! The client gives each poll a higher number than the last, and reports in later requests the number of the last
//! poll whose response it has received. Records stay uncommitted until then, and the next poll reads them again.
//!
//! A retry has a new number too. If it repeated the number, a delayed first attempt could run after the retry and
//! read more records, which the client would then acknowledge without having seen them.

use crate::{InstanceAction, QueryParameters, RestApiError, RestErrorCode};
use highwater_core::guard;

/// What a request means for the records of the last numbered poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResponseStatus {
    Received,
    Lost,
    Unknown,
}

/// The state of an instance's numbered polls.
#[derive(Debug, Default)]
pub(super) struct PollNumbering {
    /// The number of the most recent poll. Once a poll has had a number, all later polls need a higher one.
    highest: Option<i64>,
}

impl PollNumbering {
    pub(super) const fn is_active(&self) -> bool {
        self.highest.is_some()
    }

    /// Applies a request's parameters `poll` and `received`. A refused request changes nothing.
    pub(super) fn admit(
        &mut self,
        action: InstanceAction,
        query: &QueryParameters,
    ) -> Result<ResponseStatus, RestApiError> {
        let received = query.number("received")?;
        let is_received = received == self.highest;
        if matches!(action, InstanceAction::Commit | InstanceAction::Delete | InstanceAction::Unsubscribe) {
            self.check_received(received.unwrap_or(0))?;
        }
        if action != InstanceAction::Records {
            return Ok(if is_received { ResponseStatus::Received } else { ResponseStatus::Unknown });
        }
        let number = query.number("poll")?;
        match (number, received) {
            (None, None) if self.is_active() => {
                let message = "This instance's polls are numbered. Add the parameters poll and received, \
                               or create a new instance.";
                return Err(RestApiError::new(RestErrorCode::BadRequest, message));
            }
            (None, None) => {}
            (Some(number), Some(received)) if received < number => self.advance(number)?,
            _ => {
                let message = "Send the parameters poll and received together, with received below poll. \
                               Start with poll=1&received=0.";
                return Err(RestApiError::new(RestErrorCode::BadRequest, message));
            }
        }
        Ok(if is_received { ResponseStatus::Received } else { ResponseStatus::Lost })
    }

    /// Fails if no poll can have had the number `received`. Zero stands for no poll.
    fn check_received(&self, received: i64) -> Result<(), RestApiError> {
        let highest = self.highest.unwrap_or(0).max(0);
        if (0..=highest).contains(&received) {
            return Ok(());
        }
        let message = format!(
            "Nothing was changed, because this instance has not seen poll={received}. Set received to the number \
             of the last poll that you have processed, from 0 to {highest}."
        );
        Err(RestApiError::new(RestErrorCode::IllegalState, message))
    }

    fn advance(&mut self, number: i64) -> Result<(), RestApiError> {
        if let Some(highest) = self.highest
            && !guard!(InstanceRequestOrder, number > highest)
        {
            let message =
                format!("This instance has already seen poll={highest}. Poll with a higher number.");
            return Err(RestApiError::new(RestErrorCode::IllegalState, message));
        }
        self.highest = Some(number);
        Ok(())
    }
}
