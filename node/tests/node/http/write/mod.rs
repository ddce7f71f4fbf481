//! Producing records, and the topic metadata routes.

mod bodies;
mod queues;
mod requests;
mod streams;

use super::client::{Http, JSON, Reply};
use crate::cluster::harness::program_without_stdin;
use highwater_core::random::SplitMix64;
use highwater_test::{Cluster, Options};
use serde_json::{Value, json};

fn below(random: &mut SplitMix64, end: usize) -> usize {
    (random.next_u64() % end as u64) as usize
}

struct Fixture {
    cluster: Cluster,
    http: Http,
}

impl Fixture {
    fn start(nodes: i32, settings: &[(&str, &str)]) -> Self {
        let settings = settings.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let cluster = Cluster::start_with(Options { nodes, settings, ..Options::default() }).unwrap();
        Self { http: Http::at(cluster.rest_proxy()), cluster }
    }

    fn post(&self, topic: &str, records: Value) -> Reply {
        self.http.post(&format!("/topics/{topic}"), JSON, json!({ "records": records }).to_string())
    }

    fn v3_path(&self, topic: &str) -> String {
        let clusters = self.http.get("/v3/clusters").ok();
        format!("/v3/clusters/{}/topics/{topic}/records", clusters["data"][0]["cluster_id"].as_str().unwrap())
    }

    fn cli(&self, args: &[&str]) -> String {
        let output =
            program_without_stdin().args(args).args(["-b", &self.cluster.bootstrap()]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Consumes `topic` over the Kafka protocol, and returns one line per record.
    fn stored(&self, topic: &str, format: &str) -> Vec<String> {
        let printed =
            self.cli(&["consume", topic, "--from", "earliest", "--format", &format!("{format}\\n")]);
        printed.lines().map(str::to_owned).collect()
    }
}
