//! Detects requests that a proxy has forwarded. Without a password the web UI admits only local clients, and a proxy
//! makes every client appear local.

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
/// Prefixes of further proxy headers.
const HEADER_PREFIXES: &[&str] = &[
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

/// Returns the evidence that a proxy forwarded `request`, as a clause that can follow "because". Returns `None` if the
/// request appears to be direct.
pub(super) fn detect<B>(request: &Request<B>, local_port: u16) -> Option<String> {
    let headers = request.headers();
    if let Some(name) = headers.keys().map(header::HeaderName::as_str).find(|name| is_proxy_header(name)) {
        return Some(format!("it has the header {name}"));
    }
    // nginx uses HTTP/1.0 for upstream requests by default.
    if request.version() < Version::HTTP_11 {
        return Some("it speaks HTTP/1.0".to_owned());
    }
    // Every browser sends `Connection: keep-alive`. Proxies remove it, because it is a hop-by-hop header.
    if text(headers, header::USER_AGENT).starts_with("Mozilla/") && !has_keep_alive(headers) {
        return Some("it comes from a browser but has no Connection header".to_owned());
    }
    let host = text(headers, header::HOST);
    let port = host.parse::<Authority>().ok().map(|host| host.port_u16().unwrap_or(80));
    if port.is_some_and(|port| port != local_port) {
        return Some(format!(
            "it was sent to {host}, and the web UI listens at port {local_port} (a tunnel needs the same port at both ends: \
             ssh -L {local_port}:127.0.0.1:{local_port})"
        ));
    }
    None
}

fn is_proxy_header(name: &str) -> bool {
    HEADERS.contains(&name) || HEADER_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn text(headers: &HeaderMap, name: header::HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn has_keep_alive(headers: &HeaderMap) -> bool {
    let mut options = text(headers, header::CONNECTION).split(',');
    options.any(|option| option.trim().eq_ignore_ascii_case("keep-alive"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn detect_in(version: Version, headers: &[(&str, &str)]) -> Option<String> {
        let request = Request::builder().version(version);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        detect(&request.body(()).unwrap(), 9697)
    }

    const LOCAL_HOST: (&str, &str) = ("host", "127.0.0.1:9697");
    const BROWSER: (&str, &str) =
        ("user-agent", "Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101 Firefox/140.0");

    #[test]
    fn direct_local_requests_are_not_flagged() {
        let browser =
            [LOCAL_HOST, BROWSER, ("connection", "keep-alive"), ("x-requested-with", "XMLHttpRequest")];
        assert_eq!(detect_in(Version::HTTP_11, &browser), None);
        for agent in [("user-agent", "curl/8.5.0"), ("connection", "close")] {
            assert_eq!(detect_in(Version::HTTP_11, &[LOCAL_HOST, agent]), None, "{agent:?}");
        }
        assert_eq!(detect_in(Version::HTTP_11, &[("host", "[::1]:9697")]), None);
    }

    #[test]
    fn detects_proxies_with_default_configurations() {
        let evidence = |version, headers: &[_]| detect_in(version, headers).unwrap_or_default();
        // Caddy, Apache and Traefik.
        let forwarded = evidence(Version::HTTP_11, &[LOCAL_HOST, ("X-Forwarded-For", "192.0.2.7")]);
        assert_eq!(forwarded, "it has the header x-forwarded-for");
        assert!(evidence(Version::HTTP_11, &[LOCAL_HOST, ("Via", "1.1 gate")]).contains("via"));
        // nginx, and nginx with `proxy_http_version 1.1`.
        let nginx = [LOCAL_HOST, BROWSER, ("connection", "close")];
        assert_eq!(evidence(Version::HTTP_10, &nginx), "it speaks HTTP/1.0");
        assert!(evidence(Version::HTTP_11, &nginx).contains("Connection"));
        // HAProxy.
        assert!(evidence(Version::HTTP_11, &[LOCAL_HOST, BROWSER]).contains("Connection"));
        assert!(evidence(Version::HTTP_11, &[("host", "127.0.0.1:8080")]).contains("ssh -L 9697:"));
        assert!(evidence(Version::HTTP_11, &[("host", "localhost")]).contains("port 9697"));
    }
}
