//! Whether `consume` prints keys and values that name a schema as JSON.
//!
//! Scripts written for earlier releases copy and store the output. To keep them working, a pipe or a file gets JSON by
//! default only if the format is lines of text, and only for schemas of the cluster's own registry.

use super::ConsumeArgs;
use highwater_command_support::registry::{self, Decoding};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_records::codec::{CodecOptions, Decoder};

/// How records are decoded; `None` if they stay bytes. `is_for_reading` says that no program can rely on the bytes, because a
/// terminal shows them or JSON has them in fields of their own.
pub(super) fn decoding(
    args: &ConsumeArgs,
    cluster: &Client,
    is_for_reading: bool,
) -> Result<Option<Decoding>, CliError> {
    if args.raw {
        return Ok(None);
    }
    if is_for_reading || args.decode || args.registry.is_given() || args.codec != CodecOptions::default() {
        return args.registry.decoding(&args.connect, cluster, args.codec).map(Some);
    }
    if !args.format.is_lines() {
        return Ok(None);
    }
    let decoding =
        Decoding::new(Decoder::new(registry::resolver(registry::own(cluster.clone())), args.codec));
    Ok(Some(match args.registry.origin(&args.connect)? {
        Some(origin) => decoding.advising(format!("--decode asks the registry that {origin} names")),
        None => decoding,
    }))
}
