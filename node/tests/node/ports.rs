//! Ports that a test keeps while its broker is down. A process reuses a block of ports only after all other blocks.
//!
//! They lie below the ports that systems give to clients: a client that retries must not connect to itself.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

static TURNS: AtomicU32 = AtomicU32::new(0);

/// An address for a broker that is started on it again and again.
pub(crate) fn lasting_address() -> String {
    format!("127.0.0.1:{}", cluster_ports())
}

/// Several of them.
pub(crate) fn lasting_addresses<const N: usize>() -> [String; N] {
    std::array::from_fn(|_| lasting_address())
}

/// The first of ten free ports whose neighbours a hundred above are free, too, as `highwater dev` wants them.
///
/// `highwater dev` also uses ports up to about 900 above the first one. Each thousand ports therefore hold only ten
/// blocks, so that no cluster takes the HTTP port of another cluster's killed node.
pub(crate) fn cluster_ports() -> u16 {
    const BLOCKS: u32 = 200;
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let mut firsts = (0..BLOCKS).map(|_| {
        let block = (std::process::id() % BLOCKS * 317 + TURNS.fetch_add(1, Relaxed)) % BLOCKS;
        (12_000 + block / 10 * 1_000 + block % 10 * 10) as u16
    });
    firsts
        .find(|first| (*first..first + 10).all(|port| is_free(port) && is_free(port + 100)))
        .expect("some of thousands of ports are free")
}
