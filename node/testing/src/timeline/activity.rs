//! Tracks each client's most recent request, including the heartbeats and empty fetches that are not steps.

use super::journal::Entry;
use super::{Lane, printable};
use crate::Request;
use crate::faults::RequestInfo;
use crate::nodes::ClientRole;
use highwater_core::sorted::SortedMap;

const SESSIONS_MAX: usize = 10_000;

/// The requests of one kind that one `client.id` sends through one listener.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Session {
    pub(super) client: Lane,
    pub(super) role: ClientRole,
    pub(super) kind: SessionKind,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SessionKind {
    Produce,
    Fetch,
    Group(String),
}

impl SessionKind {
    fn of(request: Request, group: Option<String>) -> Self {
        match request {
            Request::Produce | Request::InitProducerId | Request::TxnOffsetCommit | Request::EndTxn => {
                Self::Produce
            }
            _ => group.map_or(Self::Fetch, Self::Group),
        }
    }
}

impl Entry {
    /// `None` if the step is not a request.
    pub(super) fn session(&self) -> Option<Session> {
        let kind = SessionKind::of(self.step.request?, self.group.clone());
        Some(Session { client: self.step.lane.clone(), role: self.role, kind })
    }
}

#[derive(Clone, Copy)]
pub(super) struct LastRequest {
    pub(super) request: Request,
    pub(super) ms: u64,
}

#[derive(Default)]
pub(super) struct LastRequests {
    sessions: SortedMap<Session, LastRequest>,
    pub(super) last_fault_ms: Option<u64>,
    /// The faults of steps with a lower serial may have been ended early.
    pub(super) fault_reset_serial: u64,
}

/// A snapshot of the clients' last requests, taken at the end of a test or run.
pub(super) struct Activity {
    pub(super) end_ms: u64,
    pub(super) last_fault_ms: Option<u64>,
    /// The faults of steps with a lower serial may have been ended early.
    pub(super) fault_reset_serial: u64,
    pub(super) last_requests: SortedMap<Session, LastRequest>,
}

impl LastRequests {
    pub(super) fn insert(&mut self, info: RequestInfo<'_>, ms: u64) {
        // Reports omit the last request of a forgotten session. Active sessions return with their next request.
        if self.sessions.len() >= SESSIONS_MAX {
            self.sessions.clear();
        }
        let session = Session {
            client: Lane::Client(printable(info.client)),
            role: info.role,
            kind: SessionKind::of(info.request, info.group.map(printable)),
        };
        self.sessions.insert(session, LastRequest { request: info.request, ms });
    }

    pub(super) fn between(&self, start_ms: u64, end_ms: u64) -> Activity {
        let active = self.sessions.iter().filter(|(_, last)| last.ms >= start_ms);
        Activity {
            end_ms,
            last_fault_ms: self.last_fault_ms.filter(|ms| *ms >= start_ms),
            fault_reset_serial: self.fault_reset_serial,
            last_requests: active.map(|(session, last)| (session.clone(), *last)).collect(),
        }
    }
}
