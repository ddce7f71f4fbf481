//! `highwater test --serve`: a cluster that ends with the fixture that started it.

use super::secured::ClientSettings;
use super::web_ui::WebUi;
use super::{CliError, control};
use crate::cli::serve::ShutdownSignals;
use highwater_command_support::output::json_line;
use highwater_test::{Cluster, Setup};
use std::io;
use std::os::unix::process::parent_id;
use std::sync::Arc;
use tokio::sync::oneshot;

pub(super) fn run(setup: Setup, clients: &ClientSettings) -> Result<(), CliError> {
    // A process that the test forks keeps the input open, so the parent is watched, too.
    let parent = parent_id();
    let has_web_ui = setup.access.has_page;
    let mut cluster = Cluster::start_from(setup).map_err(CliError::new)?;
    cluster.leave_replay_check_to_fixture();
    let cluster = Arc::new(cluster);
    let web_ui = has_web_ui.then(|| WebUi::open(&cluster)).transpose()?;
    let (ended, input) = oneshot::channel();
    std::thread::Builder::new().spawn(|| ended.send(io::copy(&mut io::stdin(), &mut io::sink())))?;
    control::serve(&cluster, clients, web_ui.as_ref(), async |description| {
        let mut shutdown_signals = ShutdownSignals::install(true, Some(parent))?;
        json_line(&mut io::stdout(), description)?;
        tokio::select! {
            biased;
            _ = input => Ok(()),
            _ = shutdown_signals.next() => Ok(()),
        }
    })
}
