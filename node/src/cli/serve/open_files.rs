//! The file descriptor budget.

use super::CliError;
use highwater_broker::config::NodeConfig;

/// Divides the process's file descriptors among their uses. A log that cannot open a file would be treated as failed,
/// so clients wait instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OpenFiles {
    pub(super) logs: usize,
    /// Connections of the admin port.
    pub(super) admin: usize,
    /// Connections to the peer listener: those in the handshake, and those accepted as nodes.
    pub(super) peer_callers: usize,
    pub(super) peer_links: usize,
    pub(super) clients: usize,
    /// Connections of the schema registry, and of the HTTP port for records.
    pub(super) schemas: usize,
    pub(super) http: usize,
}

impl OpenFiles {
    /// A lower limit gets a warning.
    const FEW: u64 = 1024;
    /// The file descriptors that a typical node needs without the HTTP port.
    const USUAL: u64 = 4096;
    /// Above this the HTTP port takes no more than half.
    const MANY_FOR_HTTP: u64 = 32_768;

    fn share(limit: u64) -> Self {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        // Reserved for the store, listeners, peers and files being rewritten.
        let others = (limit / 8).clamp(48, 1024);
        let logs = (limit / 2).min(limit.saturating_sub(others + 8)).clamp(8, 16_384);
        let peer_links = (limit / 16).clamp(24, 2048);
        // `others` already covers the peer links of a typical cluster.
        let more_links = peer_links.saturating_sub(others / 2);
        let connections = limit.saturating_sub(logs + others + more_links);
        let admin = (connections / 16).clamp(2, 1024);
        let peer_callers = (connections / 8).clamp(6, 768);
        let clients = connections.saturating_sub(admin + peer_callers).max(1);
        Self { logs, admin, peer_callers, peer_links, clients, schemas: 0, http: 0 }
    }

    /// The HTTP port takes its part first, and a large one, because each browser holds a connection.
    fn share_with_http(limit: u64) -> Self {
        let spare = limit.saturating_sub(Self::USUAL);
        let http = (spare - spare / 8).clamp(limit / 4, Self::MANY_FOR_HTTP.max(limit / 2));
        Self { http: usize::try_from(http).unwrap_or(usize::MAX), ..Self::share(limit - http) }
    }

    /// The schema registry gets a part of the clients' share.
    fn with_schemas(self) -> Self {
        let schemas = (self.clients / 4).clamp(1, 16_384);
        Self { schemas, clients: (self.clients - schemas).max(1), ..self }
    }

    /// Raises the limit on open files to its maximum, and divides it.
    pub(super) fn take(config: &NodeConfig) -> Result<Self, CliError> {
        let limit = highwater_broker::runtime::os::raise_open_files_limit()
            .map_err(|error| CliError::new(format!("the limit of open files cannot be read: {error}")))?;
        let mut share = if config.http.is_some() { Self::share_with_http(limit) } else { Self::share(limit) };
        if config.schemas.is_some() {
            share = share.with_schemas();
        }
        if limit < Self::FEW {
            tracing::warn!(
                "this process may open only {limit} files, so that {} clients can connect: raise the limit (ulimit -n, \
                 LimitNOFILE= of a service, --ulimit nofile= of a container)",
                share.clients
            );
        }
        Ok(share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_and_clients_share_the_files_that_there_are() {
        let shares = [64, 128, 256, 1024, 1 << 20].map(OpenFiles::share);
        let shares = shares.map(|share| (share.logs, share.admin, share.peer_callers, share.clients));
        let few = [(8, 2, 6, 1), (64, 2, 6, 8), (128, 5, 10, 65)];
        assert_eq!(shares[..3], few);
        assert_eq!(shares[3..], [(512, 24, 48, 312), (16_384, 1024, 768, 1_027_840)]);
    }

    #[test]
    fn the_http_port_leaves_enough_for_logs_and_clients() {
        let shares = [1024, 20_000, 1 << 20].map(OpenFiles::share_with_http);
        let shares = shares.map(|share| (share.http, share.logs, share.clients));
        assert_eq!(shares, [(256, 384, 234), (13_916, 3042, 1855), (524_288, 16_384, 503_552)]);
    }
}
