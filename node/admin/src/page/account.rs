//! Whose program is at the other end of a connection from this machine. Some proxies pass requests on so that nothing in them tells
//! of it. The account that they run under does: services have accounts of their own, and nobody sits at a browser under one.
//!
//! Where the system does not tell the account, as on macOS, only a request's headers can reveal a proxy.

use highwater_os::os;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::OnceCell;

const SOCKET_TABLES: &str = "/proc/self/net";

/// The other end of a connection. Its account is looked up once.
#[derive(Clone, Debug)]
pub struct Caller {
    from: SocketAddr,
    /// The user that its certificate names.
    certified: Option<String>,
    service: Arc<OnceCell<Option<u32>>>,
}

impl Caller {
    pub(crate) fn new(from: SocketAddr, certified: Option<String>) -> Self {
        Self { from, certified, service: Arc::default() }
    }

    pub(super) const fn address(&self) -> std::net::IpAddr {
        self.from.ip().to_canonical()
    }

    pub(super) fn certified(&self) -> Option<&str> {
        self.certified.as_deref()
    }

    /// The account of the service that has connected to this port of ours. `None` for people, for this process's own account, and
    /// where the system does not tell.
    #[expect(clippy::disallowed_methods, reason = "the simulator has no page")]
    pub(super) async fn service(&self, our_port: u16) -> Option<u32> {
        let their_port = self.from.port();
        let look = move || {
            let account = account_by_tables(Path::new(SOCKET_TABLES), their_port, our_port)?;
            (account != os::user_id() && is_of_service(account)).then_some(account)
        };
        // The kernel takes a while to write many rows.
        let looked = || async { tokio::task::spawn_blocking(look).await.ok().flatten() };
        *self.service.get_or_init(looked).await
    }
}

/// The account at the other end, by the tables in `dir`. Only Linux has them.
fn account_by_tables(dir: &Path, from_port: u16, to_port: u16) -> Option<u32> {
    let mut tables =
        ["tcp", "tcp6"].into_iter().filter_map(|table| std::fs::read_to_string(dir.join(table)).ok());
    tables.find_map(|table| account_of(&table, from_port, to_port))
}

/// Who owns the socket that leads from one port to the other, by the kernel's table of sockets. Both ends of a connection within
/// a machine have a row.
fn account_of(table: &str, from_port: u16, to_port: u16) -> Option<u32> {
    let port = |address: &str| u16::from_str_radix(address.rsplit_once(':')?.1, 16).ok();
    table.lines().skip(1).find_map(|row| {
        let mut fields = row.split_whitespace().skip(1);
        let ends = (port(fields.next()?)?, port(fields.next()?)?);
        // State, queues, timer and retransmissions lie between.
        if ends == (from_port, to_port) { fields.nth(4)?.parse().ok() } else { None }
    })
}

/// By the ranges that Linux distributions and systemd share: 1 to 999 for services, further ones for those that get an account
/// when they start, and `nobody`.
const fn is_of_service(account: u32) -> bool {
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
    fn services_are_told_from_people() {
        assert!([33, 101, 998, 61_184, 65_534].into_iter().all(is_of_service));
        assert!(![0, 1000, 1001, 60_513, 100_000].into_iter().any(is_of_service));
    }

    #[tokio::test]
    async fn our_own_programs_are_no_services() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ours = listener.local_addr().unwrap();
        let client = tokio::net::TcpStream::connect(ours).await.unwrap();
        let caller = Caller::new(client.local_addr().unwrap(), None);
        assert_eq!(caller.service(ours.port()).await, None);
        let account = |dir| account_by_tables(Path::new(dir), caller.from.port(), ours.port());
        assert_eq!(account(SOCKET_TABLES), cfg!(target_os = "linux").then(os::user_id));
        assert_eq!(account(env!("CARGO_MANIFEST_DIR")), None, "a system without the tables");
    }
}
