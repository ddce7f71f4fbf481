//! Metrics of the HTTP port.

use crate::broker::harness::Serve;
use crate::http::client::Http;

#[test]
fn failed_records_in_a_200_response_are_counted() {
    let broker = Serve::ephemeral().args(["--http", "127.0.0.1:0", "--admin", "127.0.0.1:0"]).start();
    let http = Http::at(broker.ready_value("http").unwrap());
    let clusters = http.get("/v3/clusters").ok();
    let path =
        format!("/v3/clusters/{}/topics/t/records", clusters["data"][0]["cluster_id"].as_str().unwrap());
    let records =
        ["AA==", "!", "!"].map(|data| format!(r#"{{"value":{{"type":"BINARY","data":"{data}"}}}}"#));
    assert_eq!(http.post(&path, "application/json", records.concat()).status, 200);
    let (_, page) = broker.admin_get("/metrics");
    for expected in [
        r#"highwater_http_requests_total{route="produce",status="200"} 1"#,
        r#"highwater_http_requests_total{route="failed_record",status="400"} 2"#,
    ] {
        assert!(page.lines().any(|line| line == expected), "{expected} in:\n{page}");
    }
}
