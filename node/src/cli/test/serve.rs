//! `highwater test --serve`: a cluster that ends with the fixture that started it.

use super::{CliError, control};
use crate::cli::serve::Ends;
use highwater_cli_common::output::json_line;
use highwater_test::{Cluster, Setup};
use serde_json::json;
use std::io;
use std::os::unix::process::parent_id;
use std::sync::Arc;
use tokio::sync::oneshot;

pub(super) fn run(setup: Setup) -> Result<(), CliError> {
    // A process that the test forks keeps the input open, so the parent is watched, too.
    let parent = parent_id();
    let cluster = Arc::new(Cluster::start_from(setup).map_err(CliError::new)?);
    let (ended, input) = oneshot::channel();
    std::thread::Builder::new().spawn(|| ended.send(io::copy(&mut io::stdin(), &mut io::sink())))?;
    control::serve(&cluster, async |url| {
        let mut ends = Ends::hear(true, Some(parent))?;
        json_line(&mut io::stdout(), &json!({ "bootstrap": cluster.bootstrap(), "url": url }))?;
        tokio::select! {
            biased;
            _ = input => Ok(()),
            _ = ends.next() => Ok(()),
        }
    })
}
