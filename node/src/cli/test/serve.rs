//! `highwater test --serve`: a cluster that ends with the fixture that started it.

use super::page::Page;
use super::secured::ClientSettings;
use super::{CliError, control, variables};
use crate::cli::serve::ShutdownSignals;
use highwater_command_support::output::json_line;
use highwater_test::{Cluster, Setup};
use serde_json::json;
use std::io;
use std::os::unix::process::parent_id;
use std::sync::Arc;
use tokio::sync::oneshot;

pub(super) fn run(setup: Setup, clients: &ClientSettings) -> Result<(), CliError> {
    // A process that the test forks keeps the input open, so the parent is watched, too.
    let parent = parent_id();
    let has_page = setup.access.has_page;
    let cluster = Arc::new(Cluster::start_from(setup).map_err(CliError::new)?);
    let page = has_page.then(|| Page::open(&cluster)).transpose()?;
    let (ended, input) = oneshot::channel();
    std::thread::Builder::new().spawn(|| ended.send(io::copy(&mut io::stdin(), &mut io::sink())))?;
    control::serve(&cluster, async |url| {
        let mut shutdown_signals = ShutdownSignals::install(true, Some(parent))?;
        let mut variables = clients.variables.clone();
        variables.extend(variables::of_http_ports(&cluster));
        let ready = json!({
            "bootstrap": cluster.bootstrap(),
            "url": url,
            "page": page.as_ref().map(|page| &page.url),
            "librdkafka": clients.librdkafka,
            "java": clients.java,
            "variables": variables,
            "schema_registry": cluster.schema_registry(),
            "rest_proxy": cluster.rest_proxy(),
        });
        json_line(&mut io::stdout(), &ready)?;
        tokio::select! {
            biased;
            _ = input => Ok(()),
            _ = shutdown_signals.next() => Ok(()),
        }
    })
}
