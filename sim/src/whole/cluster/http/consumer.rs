//! A worker that follows the manual's recipes for processing each record at least once. It commits manually. After a
//! request without a response, it continues if it numbers its polls, and otherwise replaces its consumer instance.
//! Every instance has the same name.

use super::TOPIC;
use super::client::{HttpClient, send_later};
use super::connection::parse_json;
use super::model::ReceivedRecord;
use highwater_core::sorted::SortedMap;
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;

#[derive(Deserialize)]
struct CreatedInstance {
    base_uri: String,
}

/// The parameters `poll` and `received` of numbered polls.
#[derive(Default)]
struct PollNumbers {
    sent: u64,
    received: u64,
}

pub(super) struct Consumer {
    client: HttpClient,
    group: &'static str,
    /// For each partition with uncommitted records, the last offset that the current instance has returned.
    uncommitted: SortedMap<usize, usize>,
    /// `None` if the current instance gets plain polls, as from Confluent's clients.
    poll_numbers: Option<PollNumbers>,
}

impl Consumer {
    pub(super) fn new(client: HttpClient, group: &'static str) -> Self {
        Self { client, group, uncommitted: SortedMap::new(), poll_numbers: None }
    }

    /// Consumes until its task is aborted.
    pub(super) async fn run(mut self) {
        loop {
            if let Some(instance) = self.create_instance().await {
                self.consume(&instance).await;
                self.client.send("DELETE", &instance, "").await;
            }
            self.client.sleep_between(5, 80).await;
        }
    }

    /// Returns the path of the new instance's `base_uri`.
    async fn create_instance(&mut self) -> Option<String> {
        let settings = json!({
            "name": self.client.name,
            "format": "json",
            "auto.offset.reset": "earliest",
            "auto.commit.enable": false,
            "max.poll.records": self.client.rng.pick(&[8, 20, 500]),
            "fetch.min.bytes": self.client.rng.pick(&[1, 1, 100]),
        });
        let group_path = format!("/consumers/{}", self.group);
        let response = self.client.send("POST", &group_path, &settings.to_string()).await?;
        if response.status == 409 {
            // The worker may never have received the `base_uri` of the instance that has the name.
            let by_name = format!("{group_path}/instances/{}", self.client.name);
            self.client.send("DELETE", &by_name, "").await;
        }
        if response.status != 200 {
            return None;
        }
        self.client.world.history().totals.http.instances += 1;
        self.uncommitted.clear();
        self.poll_numbers = self.client.rng.happens(250).then(PollNumbers::default);
        let CreatedInstance { base_uri } = parse_json(&response.body);
        let path_start = base_uri.find("/consumers/").expect("an instance's address is below /consumers");
        Some(base_uri[path_start..].to_owned())
    }

    /// Subscribes, polls and commits. Like its helpers, returns `None` when the instance must be replaced.
    async fn consume(&mut self, instance: &str) -> Option<()> {
        let subscriptions = [json!({ "topics": [TOPIC] }), json!({ "topic_pattern": format!("{TOPIC}.*") })];
        let body = self.client.rng.pick(&subscriptions).to_string();
        if self.client.send("POST", &format!("{instance}/subscription"), &body).await?.status != 204 {
            return None;
        }
        loop {
            self.poll(instance).await?;
            self.client.sleep_between(1, 60).await;
            if !self.uncommitted.is_empty() && self.client.rng.happens(700) {
                self.commit(instance).await?;
            }
        }
    }

    async fn poll(&mut self, instance: &str) -> Option<()> {
        if self.client.rng.happens(150) {
            // A monitor's request interrupts the poll.
            let request = self.client.request("GET", &format!("{instance}/assignments"), "");
            send_later(request, Duration::from_millis(self.client.rng.within(0, 100)));
        }
        let mut target = format!("{instance}/records?timeout={}", self.client.rng.pick(&[0, 100, 500]));
        if let Some(numbers) = &mut self.poll_numbers {
            numbers.sent += 1;
            target += &format!("&poll={}&received={}", numbers.sent, numbers.received);
        }
        let Some(response) = self.client.send("GET", &target, "").await else {
            return self.recover_from_lost_response();
        };
        if response.status != 200 {
            // The node promises that a refused poll loses nothing.
            return matches!(response.status, 403 | 429 | 503).then_some(());
        }
        if let Some(numbers) = &mut self.poll_numbers {
            numbers.received = numbers.sent;
        }
        for record in parse_json::<Vec<ReceivedRecord>>(&response.body) {
            self.client.world.history().totals.seen += 1;
            self.uncommitted.insert(record.partition, record.offset);
            self.client.model.lock().record_polled(self.group, record);
        }
        Some(())
    }

    /// Only an instance with numbered polls is safe to use after a lost response.
    fn recover_from_lost_response(&self) -> Option<()> {
        self.poll_numbers.is_some().then_some(())
    }

    /// Commits either explicit offsets or, without a body, all records that the instance has returned.
    async fn commit(&mut self, instance: &str) -> Option<()> {
        let mut body = String::new();
        if self.client.rng.happens(300) {
            let encode =
                |(partition, offset)| json!({ "topic": TOPIC, "partition": partition, "offset": offset });
            body = json!({ "offsets": Vec::from_iter(self.uncommitted.iter().map(encode)) }).to_string();
        }
        let target = match &self.poll_numbers {
            Some(numbers) => format!("{instance}/offsets?received={}", numbers.received),
            None => format!("{instance}/offsets"),
        };
        loop {
            let Some(response) = self.client.send("POST", &target, &body).await else {
                return self.recover_from_lost_response();
            };
            match response.status {
                200 => break,
                // The instance leaves its group if the permission does not return soon.
                403 => self.client.sleep_between(100, 300).await,
                // After a 503, the commit may still be on its way to the instance.
                _ => return None,
            }
        }
        self.client.world.history().totals.commits += 1;
        self.uncommitted.clear();
        Some(())
    }
}
