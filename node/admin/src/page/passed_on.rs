//! What proxies leave on a request that they pass on. A page without a password is for browsers and programs on this machine, and
//! behind a proxy everybody looks like one of those.

use axum::http::uri::Authority;
use axum::http::{HeaderMap, Request, Version, header};

/// Headers that proxies, gateways and tunnels add. Neither browsers nor curl send any of them by themselves.
const HEADERS: &[&str] = &[
    "forwarded",
    "via",
    "x-real-ip",
    "x-client-ip",
    "x-cluster-client-ip",
    "x-proxyuser-ip",
    "x-remote-ip",
    "x-remote-addr",
    "x-host",
    "x-scheme",
    "x-url-scheme",
    "x-forwarded",
    "true-client-ip",
    "client-ip",
    "cdn-loop",
    "x-remote-user",
    "remote-user",
    "x-arr-log-id",
    "x-arr-ssl",
    "front-end-https",
    "x-varnish",
];
/// The beginnings of others.
const FAMILIES: &[&str] = &[
    "x-forwarded-",
    "x-original-",
    "x-envoy-",
    "x-proxy-",
    "x-auth-request-",
    "x-authenticated-",
    "x-amzn-",
    "x-appengine-",
    "x-azure-",
    "x-google-",
    "x-vercel-",
    "cf-",
    "fastly-",
    "tailscale-",
    "ngrok-",
    "fly-",
];

/// How one sees that a request was passed on, in words that follow "because"; `None` if it came directly, as far as it tells.
pub(super) fn trace<B>(request: &Request<B>, our_port: u16) -> Option<String> {
    let headers = request.headers();
    if let Some(name) = headers.keys().map(header::HeaderName::as_str).find(|name| is_of_proxies(name)) {
        return Some(format!("it has the header {name}"));
    }
    // As nginx speaks to what lies behind it.
    if request.version() < Version::HTTP_11 {
        return Some("it speaks HTTP/1.0".to_owned());
    }
    // Every browser says that it keeps a connection. The header is for one connection alone, so proxies take it away.
    if text(headers, header::USER_AGENT).starts_with("Mozilla/") && !keeps_alive(headers) {
        return Some("it is a browser's and lacks the browser's Connection header".to_owned());
    }
    let host = text(headers, header::HOST);
    let port = host.parse::<Authority>().ok().map(|host| host.port_u16().unwrap_or(80));
    if port.is_some_and(|port| port != our_port) {
        return Some(format!(
            "it was sent to {host}, and the web UI listens at port {our_port} (a tunnel needs the same port at both ends: \
             ssh -L {our_port}:127.0.0.1:{our_port})"
        ));
    }
    None
}

fn is_of_proxies(name: &str) -> bool {
    HEADERS.contains(&name) || FAMILIES.iter().any(|family| name.starts_with(family))
}

fn text(headers: &HeaderMap, name: header::HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn keeps_alive(headers: &HeaderMap) -> bool {
    let mut options = text(headers, header::CONNECTION).split(',');
    options.any(|option| option.trim().eq_ignore_ascii_case("keep-alive"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traced(version: Version, headers: &[(&str, &str)]) -> Option<String> {
        let request = Request::builder().version(version);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        trace(&request.body(()).unwrap(), 9697)
    }

    const HERE: (&str, &str) = ("host", "127.0.0.1:9697");
    const BROWSER: (&str, &str) =
        ("user-agent", "Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/140.0");

    #[test]
    fn browsers_and_programs_on_this_machine_leave_no_trace() {
        let browser = [HERE, BROWSER, ("connection", "keep-alive"), ("x-requested-with", "XMLHttpRequest")];
        assert_eq!(traced(Version::HTTP_11, &browser), None);
        for agent in [("user-agent", "curl/8.5.0"), ("connection", "close")] {
            assert_eq!(traced(Version::HTTP_11, &[HERE, agent]), None, "{agent:?}");
        }
        assert_eq!(traced(Version::HTTP_11, &[("host", "[::1]:9697")]), None);
    }

    #[test]
    fn proxies_leave_traces_as_they_are_installed() {
        let told = |version, headers: &[_]| traced(version, headers).unwrap_or_default();
        // Caddy, Apache and Traefik.
        let forwarded = told(Version::HTTP_11, &[HERE, ("X-Forwarded-For", "192.0.2.7")]);
        assert_eq!(forwarded, "it has the header x-forwarded-for");
        assert!(told(Version::HTTP_11, &[HERE, ("Via", "1.1 gate")]).contains("via"));
        // nginx, and nginx with `proxy_http_version 1.1`.
        let nginx = [HERE, BROWSER, ("connection", "close")];
        assert_eq!(told(Version::HTTP_10, &nginx), "it speaks HTTP/1.0");
        assert!(told(Version::HTTP_11, &nginx).contains("Connection"));
        // HAProxy.
        assert!(told(Version::HTTP_11, &[HERE, BROWSER]).contains("Connection"));
        assert!(told(Version::HTTP_11, &[("host", "127.0.0.1:8080")]).contains("ssh -L 9697:"));
        assert!(told(Version::HTTP_11, &[("host", "localhost")]).contains("port 9697"));
    }
}
