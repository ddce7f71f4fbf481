//! Ports that a test keeps while its broker is down. A process reuses a block of ports only after all other blocks.
//!
//! The ports are below the ephemeral range, so that a retrying client cannot connect to itself.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

static NEXT_BLOCK: AtomicU32 = AtomicU32::new(0);

/// Returns an address that a broker can keep across restarts.
pub(crate) fn stable_address() -> String {
    format!("127.0.0.1:{}", cluster_ports())
}

/// Returns `N` addresses from [`stable_address`].
pub(crate) fn stable_addresses<const N: usize>() -> [String; N] {
    std::array::from_fn(|_| stable_address())
}

/// Returns the first of ten consecutive free ports. The ports 100 higher are free too, as `highwater dev` requires.
///
/// `highwater dev` also uses ports up to about 900 above the first one. Each thousand ports therefore hold only ten
/// blocks, so that no cluster takes the HTTP port of another cluster's killed node.
pub(crate) fn cluster_ports() -> u16 {
    const BLOCKS: u32 = 200;
    let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let mut base_ports = (0..BLOCKS).map(|_| {
        let block = (std::process::id() % BLOCKS * 317 + NEXT_BLOCK.fetch_add(1, Relaxed)) % BLOCKS;
        (12_000 + block / 10 * 1_000 + block % 10 * 10) as u16
    });
    base_ports
        .find(|first| (*first..first + 10).all(|port| is_free(port) && is_free(port + 100)))
        .expect("a block of ports is free")
}
