//! `--web-ui` and `--keep-open`: the web UI of a test cluster.

use super::CliError;
use highwater_admin::{Admin, PageSettings};
use highwater_command_support::output::note;
use highwater_net_tcp::{Listen, SocketOptions, TcpListen};
use highwater_test::{Cluster, World};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Runtime;

/// How soon the web UI switches to another node when its node dies.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);

/// Serves the web UI, metrics and health at one address for the cluster's lifetime, until it is dropped.
pub(super) struct WebUi {
    pub(super) url: String,
    _runtime: Runtime,
    /// Declared last, so that the cluster outlives the web UI.
    cluster: Arc<Cluster>,
}

impl WebUi {
    /// The cluster must have started with `Access::has_page`.
    pub(super) fn open(cluster: &Arc<Cluster>) -> Result<Self, CliError> {
        /// Ample for one user's browsers.
        const CONNECTIONS_MAX: usize = 64;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let listener = runtime.block_on(TcpListen::bind(address, SocketOptions::default()))?;
        let url = format!("http://{}/", listener.local_addr()?);
        let admin = Admin::new(Arc::default());
        runtime.spawn(follow_nodes(World::clone(cluster), admin.clone()));
        runtime.spawn(admin.serve(listener, PageSettings::default(), CONNECTIONS_MAX));
        Ok(Self { url, _runtime: runtime, cluster: cluster.clone() })
    }

    /// Keeps a failed run's cluster until the user presses Enter. Ctrl-C ends the whole process.
    pub(super) fn keep_open(self) -> Result<(), CliError> {
        let bootstrap = self.cluster.bootstrap();
        let url = &self.url;
        note(format!(
            "the cluster stays at {bootstrap}, and its web UI at {url}\n  press Enter to stop them"
        ));
        if io::stdin().read_line(&mut String::new())? == 0 {
            note("standard input is closed, so the cluster stops now");
        }
        Ok(())
    }
}

/// Shows the cluster through the first node that runs and is not isolated.
async fn follow_nodes(world: World, admin: Admin) {
    let mut current = Weak::new();
    loop {
        match world.node_for_page() {
            Some((node, _)) if current.as_ptr() == Arc::as_ptr(&node) => {}
            Some((node, server)) => {
                admin.running_in_test(&node, &server, world.direct_bootstrap());
                admin.ready();
                admin.record_history();
                current = Arc::downgrade(&node);
            }
            None => {
                admin.stopping();
                current = Weak::new();
            }
        }
        tokio::time::sleep(FOLLOW_INTERVAL).await;
    }
}
