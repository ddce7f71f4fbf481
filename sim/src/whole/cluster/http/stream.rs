//! Clients of event streams. Like a browser's `EventSource`, a reader reconnects with the id of its last event.

use super::client::{HttpClient, RESPONSE_TIMEOUT};
use super::connection::parse_json;
use super::model::violation;
use super::{KEYS, TOPIC};
use tokio::time::timeout;

/// The probability, in thousandths, that the connection breaks after an event, so that the later events are lost.
const DISCONNECT_PERMILLE: u32 = 15;

pub(super) struct StreamReader {
    client: HttpClient,
    /// The index of the stream's view in the model.
    index: usize,
    target: String,
    last_event_id: Option<String>,
}

impl StreamReader {
    /// Creates a reader that requests the records of `key`, or all records that its token allows.
    pub(super) fn new(client: HttpClient, key: Option<&'static str>) -> Self {
        let index = client.model.lock().register_stream(client.identity, key);
        let filter = key.map(|key| format!("&key={key}")).unwrap_or_default();
        let target = format!("/topics/{TOPIC}/events?from=earliest{filter}");
        Self { client, index, target, last_event_id: None }
    }

    /// Follows the topic until the run ends.
    pub(super) async fn run(mut self) {
        loop {
            if !self.client.model.lock().streams[self.index].is_offline {
                self.follow().await;
            }
            self.client.sleep_between(10, 300).await;
        }
    }

    /// Reads the events of one connection. Returns `None` if the connection breaks.
    async fn follow(&mut self) -> Option<()> {
        let mut headers = "Accept: text/event-stream\r\n".to_owned();
        if let Some(id) = &self.last_event_id {
            headers += &format!("Last-Event-ID: {id}\r\n");
        }
        let request = self.client.request("GET", &self.target, &headers);
        let host = request.host.clone();
        let mut response = timeout(RESPONSE_TIMEOUT, request.open()).await.ok()??;
        self.client.record(format_args!("{} from {host} after {:?}", response.status, self.last_event_id));
        if response.status != 200 {
            return Some(());
        }
        self.client.world.history().totals.http.resumptions += u64::from(self.last_event_id.is_some());
        let mut buffer = String::new();
        while timeout(RESPONSE_TIMEOUT, response.read_chunk(&mut buffer)).await.ok()?? > 0 {
            while let Some(length) = buffer.find("\n\n") {
                self.handle_event(buffer.drain(..length + 2).as_str());
                if self.client.rng.happens(DISCONNECT_PERMILLE) {
                    return None;
                }
            }
        }
        Some(())
    }

    fn handle_event(&mut self, event: &str) {
        let field = |prefix: &str| event.lines().find_map(|line| line.strip_prefix(prefix));
        if let Some(id) = field("id: ") {
            self.last_event_id = Some(id.to_owned());
        }
        let Some(data) = field("data: ") else { return };
        let name = field("event: ").unwrap_or("message");
        self.client.record(format_args!("{name} {data}"));
        let mut history = self.client.world.history();
        history.totals.http.streamed += u64::from(name == "message");
        history.totals.http.gaps += u64::from(matches!(name, "gap" | "reset"));
        drop(history);
        self.client.observe(|model| match name {
            "message" => model.record_streamed(self.index, &parse_json(data)),
            "gap" => model.record_gap(self.index, &parse_json(data)),
            "reset" => model.record_reset(self.index),
            _ => Ok(()),
        });
    }
}

/// Checks that a token that is restricted to one record key cannot read records with other keys (O118).
pub(super) async fn request_other_keys(mut client: HttpClient) {
    let [own_key, other_key, ..] = KEYS;
    let requests = [
        ("GET", format!("/topics/{TOPIC}/events?key={other_key}")),
        ("GET", format!("/topics/{TOPIC}/events?key={own_key}&key={other_key}")),
        ("POST", "/consumers/riders".to_owned()),
    ];
    loop {
        let (method, target) = client.rng.pick(&requests);
        let response = timeout(RESPONSE_TIMEOUT, client.request(method, target, "").open()).await;
        if response.ok().flatten().is_some_and(|response| response.status < 400) {
            client.observe(|_| violation("O118", format_args!("a bound token may {method} {target}")));
        }
        client.sleep_between(100, 1000).await;
    }
}
