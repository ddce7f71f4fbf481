//! The metrics of the HTTP port for records. A node without that port omits them.

use super::{MetricsWriter, as_gauge};
use highwater_broker::node::Node;
use highwater_broker::runtime::counters::HttpCounters;
use prometheus_client::encoding::NoLabelSet;
use prometheus_client::metrics::MetricType;
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;

impl MetricsWriter<'_> {
    pub(super) fn http(&mut self, node: &Node) -> fmt::Result {
        let Some(http) = node.counters().http() else { return Ok(()) };
        self.http_responses(&http)?;
        let help = "Open connections to the HTTP API that produces and consumes records";
        self.gauge("highwater_http_connections", help, as_gauge(http.connections.load(Relaxed)))?;
        let help = "Records that came over HTTP and were stored";
        self.counter("highwater_http_records_written", help, http.records_written.load(Relaxed))?;
        self.gauge(
            "highwater_http_streams",
            "Open HTTP streams of server-sent events",
            as_gauge(http.streams.load(Relaxed)),
        )?;
        let help = "Streams of server-sent events that are still sending older records to catch up";
        self.gauge("highwater_http_streams_behind", help, as_gauge(http.lagging_streams.load(Relaxed)))?;
        let help = "Records that were sent to HTTP clients as server-sent events";
        self.counter("highwater_http_events", help, http.events_sent.load(Relaxed))?;
        let help = "Fetch requests that this node has sent to read records for streams of server-sent events";
        self.counter("highwater_http_stream_fetches", help, http.stream_fetches.load(Relaxed))?;
        let help = "Consumer instances that HTTP clients have open on this node";
        self.gauge("highwater_http_consumers", help, as_gauge(http.instances.load(Relaxed)))
    }

    fn http_responses(&mut self, http: &HttpCounters) -> fmt::Result {
        let help = "Requests answered by the HTTP API that produces and consumes records. In version 3 of that API, \
            each record that fails is also counted as a request, with the route `failed_record`";
        let mut metric =
            self.encoder.encode_descriptor("highwater_http_requests", help, None, MetricType::Counter)?;
        for ((route, status), count) in http.responses() {
            let status = status.to_string();
            let labels = [("route", route), ("status", status.as_str())];
            metric.encode_family(&labels)?.encode_counter::<NoLabelSet, _, u64>(&count, None)?;
        }
        Ok(())
    }
}
