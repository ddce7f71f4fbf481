//! Origin checks and CORS.

use super::{JSON, RECORD, records_stored, serve, start};

const ALLOW_ORIGIN: &str = "access-control-allow-origin";

#[test]
fn only_configured_origins_are_allowed() {
    let (_broker, http) =
        start(&serve().set("highwater.http.origins=HTTPS://App.test:443/, http://[::1]:3000"));
    let browser = http.with_header("User-Agent", "Mozilla/5.0");
    for origin in ["http://app.test", "https://app.test:8443", "https://app.test.other.test", "null", ""] {
        let page = browser.with_header("Origin", origin);
        for reply in [page.post("/topics/t", JSON, RECORD), page.request("OPTIONS", "/topics/t", None)] {
            assert_eq!((reply.status, reply.header(ALLOW_ORIGIN)), (403, None), "{origin}");
            assert!(reply.message().contains("highwater.http.origins"));
        }
    }
    assert_eq!(records_stored(&http), 1);

    for origin in ["https://app.test", "http://[::1]:3000"] {
        let page = browser.with_header("Origin", origin);
        let requested = "authorization,last-event-id";
        let preflight = page.with_header("Access-Control-Request-Headers", requested).request(
            "OPTIONS",
            "/topics/t",
            None,
        );
        assert_eq!(preflight.header("access-control-allow-headers"), Some(requested));
        for (reply, status) in
            [(preflight, 204), (page.post("/topics/t", JSON, RECORD), 200), (page.get("/x"), 404)]
        {
            assert_eq!((reply.status, reply.header(ALLOW_ORIGIN)), (status, Some(origin)));
            assert_eq!(reply.header("access-control-allow-credentials"), None);
        }
    }

    for (description, headers, status) in [
        ("a typed address", &[("Sec-Fetch-Site", "none")][..], 200),
        (
            "the site's own proxy",
            &[("Sec-Fetch-Site", "same-origin"), ("Referer", "https://app.test/map")],
            200,
        ),
        ("the same without a referrer", &[("Sec-Fetch-Site", "same-origin"), ("Host", "app.test")], 200),
        ("a frame", &[("Sec-Fetch-Site", "cross-site"), ("Sec-Fetch-Mode", "navigate")], 403),
        ("an image over plain HTTP", &[("Referer", "http://other.test/")], 403),
        ("a foreign name of this machine", &[("Host", "other.test")], 403),
    ] {
        let page = headers.iter().fold(browser.clone(), |page, (name, value)| page.with_header(name, value));
        assert_eq!(page.get("/topics").status, status, "{description}");
    }
    let node_js = http.with_header("Sec-Fetch-Mode", "cors").with_header("Host", "container");
    node_js.get("/topics").ok();
    let tunnelled = browser.with_header("Host", "kafka1:8082");
    assert!(tunnelled.get("/topics").message().contains("header Host ('kafka1:8082')"));
    tunnelled.post("/topics/t", JSON, RECORD).ok();
    for tool in ["Mozilla/5.0 (Windows NT) WindowsPowerShell/5.1", "Mozilla/4.0 (compatible; Win32; WinHttp)"]
    {
        tunnelled.with_header("User-Agent", tool).get("/topics").ok();
    }
}

#[test]
fn no_origin_is_allowed_by_default_and_a_wildcard_logs_a_warning() {
    let (_closed, http) = start(&serve());
    assert_eq!(http.with_header("Origin", "http://localhost").get("/topics").status, 403);
    let (open, http) = start(&serve().set("highwater.http.origins=*"));
    assert_eq!(http.with_header("Origin", "null").get("/topics").header(ALLOW_ORIGIN), Some("null"));
    open.wait_for_log("any web page can read and write");
}

#[test]
fn an_invalid_origin_is_rejected_at_startup() {
    let wrong = ["localhost:3000", "https://app.test/map", "https://*.app.test", "http://a http://b"];
    let (_, stderr) = serve().set(&format!("highwater.http.origins={}", wrong.join(","))).start_and_fail();
    assert!(wrong.iter().all(|entry| stderr.contains(&format!("'{entry}' is no origin"))), "{stderr}");
}
