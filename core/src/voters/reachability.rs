//! Checks that voters can reach each other after all of them restart, when they know only the addresses in
//! their metadata.

use crate::ids::BrokerId;
use crate::metadata::Endpoint;
use crate::quorum::VoterSet;
use std::net::IpAddr;

/// Returns an error message if a new voter at `endpoints` and the existing voters could not reach each other,
/// because one listens on loopback and another does not.
pub fn reachability_error(voters: &VoterSet, id: BrokerId, endpoints: &[Endpoint]) -> Option<String> {
    let new = (id, endpoints.first()?);
    let others = voters.iter().filter(|(other, _)| *other != id);
    let others: Vec<_> = others.filter_map(|(id, voter)| Some((id, voter.endpoints.first()?))).collect();
    let ((loopback_id, endpoint), (remote_id, remote_endpoint)) = match is_loopback(&new.1.host) {
        true => (new, *others.iter().find(|(_, endpoint)| !is_loopback(&endpoint.host))?),
        false => (*others.iter().find(|(_, endpoint)| is_loopback(&endpoint.host))?, new),
    };
    Some(format!(
        "node {loopback_id} listens for other nodes at {}:{}, which only its own machine reaches, but node {remote_id} is at {}: start \
         node {loopback_id} with --peer-listen HOST:PORT first",
        endpoint.host, endpoint.port, remote_endpoint.host
    ))
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::Voter;

    fn endpoints_at(host: &str) -> Vec<Endpoint> {
        vec![Endpoint { listener: "PEER".to_owned(), host: host.to_owned(), port: 9192 }]
    }

    fn voters(hosts: &[&str]) -> VoterSet {
        let voter = |host: &&str| Voter { endpoints: endpoints_at(host), ..Voter::default() };
        VoterSet::new((1..).map(BrokerId).zip(hosts.iter().map(voter)))
    }

    #[test]
    fn error_names_the_loopback_voter_and_the_flag_to_set() {
        let reported_node = |hosts: &[&str], host: &str| {
            reachability_error(&voters(hosts), BrokerId(9), &endpoints_at(host))
                .map(|message| message.split(' ').nth(1).unwrap().to_owned())
        };
        assert_eq!(reported_node(&["127.0.0.1", "::1"], "localhost"), None, "all are on one machine");
        assert_eq!(reported_node(&["10.0.0.1", "node2"], "10.0.0.3"), None);
        assert_eq!(reported_node(&["10.0.0.1"], "127.0.0.1").as_deref(), Some("9"));
        assert_eq!(
            reported_node(&["127.0.0.1"], "10.0.0.3").as_deref(),
            Some("1"),
            "the node that bootstrapped the cluster"
        );
        let message =
            reachability_error(&voters(&["127.0.0.1"]), BrokerId(9), &endpoints_at("node9")).unwrap();
        assert!(message.contains("start node 1 with --peer-listen"), "{message}");
    }
}
