//! The simulated HTTP client. It reaches the nodes as if through an unreliable load balancer, which picks a random
//! node for each request, delays requests and responses, and loses responses.

use super::connection::{Request, Response};
use super::model::{HttpModel, Verdict};
use crate::shared::rng::Rng;
use crate::whole::client::{CLIENTS_HOST, SimWorld};
use crate::whole::network::SimDial;
use parking_lot::Mutex;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Longer than `highwater.http.request.timeout.ms`, so that clients also receive the port's timeouts.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The probability, in thousandths, that a [`RequestFault`] hits a request before the faults have ended.
const FAULT_PERMILLE: u32 = 120;

/// The claims of a client's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) user: &'static str,
    pub(super) bound_key: Option<&'static str>,
}

#[derive(Clone, Copy, Debug)]
enum RequestFault {
    /// The client gives up at once, and the request reaches its node later.
    LateRequest,
    /// The response reaches the client after a delay.
    LateResponse,
    /// The node sends its complete response, which never reaches the client.
    LostResponse,
    /// The connection closes unless the response arrives quickly.
    Disconnect,
}

impl RequestFault {
    const ALL: [Self; 4] = [Self::LateRequest, Self::LateResponse, Self::LostResponse, Self::Disconnect];
}

pub(super) struct HttpClient {
    pub(super) world: Arc<SimWorld>,
    pub(super) model: Arc<Mutex<HttpModel>>,
    pub(super) rng: Rng,
    /// The client's name in the trace.
    pub(super) name: String,
    pub(super) identity: Identity,
}

impl HttpClient {
    /// Sends a request once. Returns `None` if no complete response arrives; the request may then still take effect.
    pub(super) async fn send(&mut self, method: &str, target: &str, body: &str) -> Option<Response> {
        let headers = format!("Content-Type: application/json\r\nContent-Length: {}\r\n", body.len());
        let mut request = self.request(method, target, &headers);
        request.text.push_str(body);
        let is_faulty = !self.world.have_faults_ended() && self.rng.happens(FAULT_PERMILLE);
        let fault = is_faulty.then(|| *self.rng.pick(&RequestFault::ALL));
        self.record(format_args!("{method} {}{target} {body}, fault {fault:?}", request.host));
        let response = self.exchange(request, fault).await;
        match &response {
            Some(Response { status, body }) => self.record(format_args!("{status} {body}")),
            None => self.record("no response"),
        }
        response
    }

    async fn exchange(&mut self, request: Request, fault: Option<RequestFault>) -> Option<Response> {
        let Some(fault) = fault else { return send_now(request).await };
        self.world.history().totals.http.request_faults += 1;
        let delay = Duration::from_millis(self.rng.within(20, 1000));
        match fault {
            RequestFault::LateRequest => {
                send_later(request, delay);
                None
            }
            RequestFault::LateResponse => {
                let response = send_now(request).await;
                sleep(delay).await;
                response
            }
            RequestFault::LostResponse => {
                send_now(request).await;
                None
            }
            RequestFault::Disconnect => timeout(delay / 10, send_now(request)).await.ok()?,
        }
    }

    /// Encodes the head of a request to a random node. Each line of `headers` must end with CRLF.
    pub(super) fn request(&mut self, method: &str, target: &str, headers: &str) -> Request {
        let host = self.rng.pick(&self.world.hosts).clone();
        let token = match self.identity {
            Identity { user, bound_key: Some(key) } => format!("signed.{user}.{key}"),
            Identity { user, bound_key: None } => format!("signed.{user}"),
        };
        let text = format!(
            "{method} {target} HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n{headers}\r\n"
        );
        let local_ip = CLIENTS_HOST.parse().expect("an address");
        Request { dial: SimDial { faults: self.world.net.clone(), local_ip, disk: None }, host, text }
    }

    /// Passes an observation to the model, and reports the violation that the model finds, if any.
    pub(super) fn observe(&self, update: impl FnOnce(&mut HttpModel) -> Verdict) {
        let verdict = update(&mut self.model.lock());
        if let Err(violation) = verdict {
            let description = format_args!("{}: {}", self.name, violation.description);
            self.world.history().report_violation(violation.oracle, description);
        }
    }

    /// Records an event in the trace under this client's name.
    pub(super) fn record(&self, event: impl Display) {
        self.world.trace().record(format_args!("{}: {event}", self.name));
    }

    pub(super) async fn sleep_between(&mut self, min_ms: u64, max_ms: u64) {
        sleep(Duration::from_millis(self.rng.within(min_ms, max_ms))).await;
    }
}

async fn send_now(request: Request) -> Option<Response> {
    timeout(RESPONSE_TIMEOUT, request.exchange()).await.ok()?
}

/// Sends `request` in the background after `delay`, and discards its response.
pub(super) fn send_later(request: Request, delay: Duration) {
    tokio::spawn(async move {
        sleep(delay).await;
        send_now(request).await;
    });
}
