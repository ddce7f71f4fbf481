//! The name by which other machines find this one.

use std::time::Duration;
use tokio::sync::oneshot;

/// How long a name server may take. Starting must not wait for one that is down.
const LOOKUP_MAX: Duration = Duration::from_secs(3);

/// The full name of this machine (`broker1.example.com`), or the short one if nobody knows more.
pub(super) async fn full() -> String {
    let (told, name) = oneshot::channel();
    // The resolver blocks, and a runtime waits at its end for threads of its own.
    std::thread::spawn(move || {
        // Nobody waits any more after the time-out.
        let _ = told.send(look_up());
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
    // "localhost" is every machine.
    let full = first.and_then(|first| first.canonname).filter(|name| !name.starts_with("localhost"));
    full.unwrap_or(short)
}

fn short() -> String {
    let name = dns_lookup::get_hostname().unwrap_or_default();
    if name.trim().is_empty() { "localhost".to_owned() } else { name.trim().to_owned() }
}
