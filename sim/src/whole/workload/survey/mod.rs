//! Clients for the forms that the others leave out: every version, several topics in one request, and the questions of tools.

pub(super) mod admin;
pub(super) mod records;
pub(super) mod sharing;

use crate::whole::client::Client;
use highwater_protocol::Request;

/// Draws one of all versions of a request.
fn any_version<R: Request>(client: &mut Client) -> i16 {
    client.rng.within(R::VERSIONS.min as u64, R::VERSIONS.max as u64) as i16
}
