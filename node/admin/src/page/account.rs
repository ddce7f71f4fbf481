//! Finds the operating system account of a local connection's peer. Some proxies leave no trace in the requests that
//! they forward, but they run under a service account, which a browser does not.
//!
//! Where the system does not expose the account, as on macOS, only a request's headers can reveal a proxy.

use highwater_os::os;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::OnceCell;

const SOCKET_TABLES: &str = "/proc/self/net";

/// The peer of a connection. Caches the peer's account after the first lookup.
#[derive(Clone, Debug)]
pub struct Caller {
    from: SocketAddr,
    /// The user named in the client certificate.
    certificate_user: Option<String>,
    service_account: Arc<OnceCell<Option<u32>>>,
}

impl Caller {
    /// Describes the peer at the address `from`.
    pub fn new(from: SocketAddr, certificate_user: Option<String>) -> Self {
        Self { from, certificate_user, service_account: Arc::default() }
    }

    pub(super) const fn address(&self) -> std::net::IpAddr {
        self.from.ip().to_canonical()
    }

    pub(super) fn certificate_user(&self) -> Option<&str> {
        self.certificate_user.as_deref()
    }

    /// Returns the peer's user id if it is a service account. Returns `None` for interactive users, for this process's
    /// own account, and if the system does not expose the account.
    #[expect(clippy::disallowed_methods, reason = "the simulator has no page")]
    pub async fn service_account(&self, local_port: u16) -> Option<u32> {
        let peer_port = self.from.port();
        let lookup = move || {
            let account = account_by_tables(Path::new(SOCKET_TABLES), peer_port, local_port)?;
            (account != os::user_id() && is_service_account(account)).then_some(account)
        };
        // The kernel is slow to generate a large socket table.
        let spawn_lookup = || async { tokio::task::spawn_blocking(lookup).await.ok().flatten() };
        *self.service_account.get_or_init(spawn_lookup).await
    }
}

/// Looks up the peer's user id in the socket tables in `dir`, which exist only on Linux.
fn account_by_tables(dir: &Path, from_port: u16, to_port: u16) -> Option<u32> {
    let mut tables =
        ["tcp", "tcp6"].into_iter().filter_map(|table| std::fs::read_to_string(dir.join(table)).ok());
    tables.find_map(|table| account_of(&table, from_port, to_port))
}

/// Returns the owner of the socket from `from_port` to `to_port`. The kernel's socket table has a row for each end of a
/// local connection.
fn account_of(table: &str, from_port: u16, to_port: u16) -> Option<u32> {
    let port = |address: &str| u16::from_str_radix(address.rsplit_once(':')?.1, 16).ok();
    table.lines().skip(1).find_map(|row| {
        let mut fields = row.split_whitespace().skip(1);
        let ends = (port(fields.next()?)?, port(fields.next()?)?);
        // Skip the columns for state, queues, timer and retransmissions.
        if ends == (from_port, to_port) { fields.nth(4)?.parse().ok() } else { None }
    })
}

/// Uses the ranges that Linux distributions and systemd share: system users (1 to 999), dynamic users, and `nobody`.
const fn is_service_account(account: u32) -> bool {
    matches!(account, 1..=999 | 61_184..=65_519 | 65_534)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
        0: 0100007F:25E1 00000000:0000 0A 00000000:00000000 00:00000000 00000000   998        0 8211 1 0 100 0 0 10 0\n   \
        1: 0100007F:25E1 0100007F:D2F6 01 00000000:00000000 00:00000000 00000000   998        0 8290 1 0 20 4 30 10 -1\n   \
        2: 0100007F:D2F6 0100007F:25E1 01 00000000:00000000 00:00000000 00000000    33        0 8289 1 0 20 4 30 10 -1\n";

    #[test]
    fn the_row_of_the_other_end_has_the_account() {
        assert_eq!(account_of(TABLE, 0xd2f6, 9697), Some(33));
        assert_eq!(account_of(TABLE, 0xd2f7, 9697), None);
    }

    #[test]
    fn distinguishes_service_accounts_from_users() {
        assert!([33, 101, 998, 61_184, 65_534].into_iter().all(is_service_account));
        assert!(![0, 1000, 1001, 60_513, 100_000].into_iter().any(is_service_account));
    }

    #[tokio::test]
    async fn the_own_account_is_not_a_service_account() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let local_address = listener.local_addr().unwrap();
        let client = tokio::net::TcpStream::connect(local_address).await.unwrap();
        let caller = Caller::new(client.local_addr().unwrap(), None);
        assert_eq!(caller.service_account(local_address.port()).await, None);
        let account = |dir| account_by_tables(Path::new(dir), caller.from.port(), local_address.port());
        assert_eq!(account(SOCKET_TABLES), cfg!(target_os = "linux").then(os::user_id));
        assert_eq!(account(env!("CARGO_MANIFEST_DIR")), None, "a system without the tables");
    }
}
