//! The name by which other machines find this one.

use std::time::Duration;
use tokio::sync::oneshot;

/// How long a name server may take. Starting must not wait for one that is down.
const LOOKUP_MAX: Duration = Duration::from_secs(3);

/// Returns this machine's fully qualified name (`broker1.example.com`), or its short name if the lookup fails.
pub(super) async fn full() -> String {
    let (sender, name) = oneshot::channel();
    // The resolver blocks. Avoid `spawn_blocking`, because a runtime waits for its own threads at shutdown.
    std::thread::spawn(move || {
        // The receiver is dropped after the timeout.
        let _ = sender.send(look_up());
    });
    match tokio::time::timeout(LOOKUP_MAX, name).await {
        Ok(Ok(name)) => name,
        _ => short(),
    }
}

fn look_up() -> String {
    let short = short();
    let hints = dns_lookup::AddrInfoHints { flags: libc::AI_CANONNAME, ..Default::default() };
    let found = dns_lookup::getaddrinfo(Some(&short), None, Some(hints)).ok();
    let first = found.and_then(|mut addresses| addresses.next()?.ok());
    // "localhost" does not identify this machine to others.
    let full = first.and_then(|first| first.canonname).filter(|name| !name.starts_with("localhost"));
    full.unwrap_or(short)
}

fn short() -> String {
    let name = dns_lookup::get_hostname().unwrap_or_default();
    if name.trim().is_empty() { "localhost".to_owned() } else { name.trim().to_owned() }
}
