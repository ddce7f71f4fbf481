//! Clients that send the request variants that the other workloads omit: every API version, several topics in
//! one request, and the queries of admin tools.

pub(super) mod admin;
pub(super) mod records;
pub(super) mod sharing;

use crate::whole::client::SimClient;
use highwater_protocol::Request;

/// Picks a random version from all supported versions of the request `R`.
fn random_version<R: Request>(client: &mut SimClient) -> i16 {
    client.rng.within(R::VERSIONS.min as u64, R::VERSIONS.max as u64) as i16
}
