//! Tracks the requests that a process has sent to other nodes, by the correlation id that their replies carry.

use crate::random::initial_request_id;
use crate::sorted::SortedMap;

/// The requests that await a reply from another node, oldest first. `W` is the waiter: the state that the
/// caller stores with a request in order to deliver its reply.
///
/// Correlation ids are never reused, and each process starts at a different id. A late reply, or a reply to an
/// earlier process, therefore matches no request.
#[derive(Debug)]
pub struct PendingRequests<W> {
    last_id: u64,
    waiters: SortedMap<u64, W>,
}

impl<W> PendingRequests<W> {
    /// Creates an empty table whose first correlation id derives from the process's `seed`.
    pub const fn new(seed: u64) -> Self {
        Self { last_id: initial_request_id(seed), waiters: SortedMap::new() }
    }

    /// Registers a request and returns its correlation id. `make_waiter` receives that id, and builds the state
    /// to store until the reply arrives.
    pub fn register(&mut self, make_waiter: impl FnOnce(u64) -> W) -> u64 {
        self.last_id += 1;
        self.waiters.insert(self.last_id, make_waiter(self.last_id));
        self.last_id
    }

    /// Removes the request with this correlation id and returns the state stored for it, or `None` if the
    /// request is not pending.
    pub fn remove(&mut self, id: u64) -> Option<W> {
        self.waiters.remove(&id)
    }

    /// Removes all requests whose stored state satisfies `predicate`, and returns those states, oldest first.
    pub fn remove_if(&mut self, mut predicate: impl FnMut(&mut W) -> bool) -> Vec<W> {
        self.waiters.take_if(|_, waiter| predicate(waiter)).into_iter().map(|(_, waiter)| waiter).collect()
    }

    /// Returns the state stored for the request with this correlation id, or `None` if the request is not
    /// pending.
    pub fn get_mut(&mut self, id: u64) -> Option<&mut W> {
        self.waiters.get_mut(&id)
    }

    /// Iterates over the state stored for each pending request, oldest first.
    pub fn values(&self) -> impl Iterator<Item = &W> {
        self.waiters.values()
    }

    /// Iterates mutably over the state stored for each pending request, oldest first.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut W> {
        self.waiters.values_mut()
    }

    /// Returns the number of pending requests.
    pub fn count(&self) -> usize {
        self.waiters.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_removed_only_once() {
        let mut requests = PendingRequests::new(1);
        let [a, b, _] = ["a", "b", "c"].map(|name| requests.register(|_| name));
        assert_eq!(requests.remove_if(|name| *name != "b"), ["a", "c"]);
        assert_eq!(requests.remove(b), Some("b"));
        requests.register(|_| "d");
        assert_eq!((requests.remove(a), requests.remove(b)), (None, None));
    }

    #[test]
    fn reply_to_earlier_process_matches_no_request() {
        let earlier = PendingRequests::new(1).register(|_| ());
        let mut requests = PendingRequests::new(2);
        requests.register(|_| ());
        assert_eq!(requests.remove(earlier), None);
    }
}
