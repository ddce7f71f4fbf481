//! The test network: one namespace for each node, and a router that can drop packets.
//!
//! ```text
//!  node 1: 10.77.1.2 ─┐
//!  node 2: 10.77.2.2 ─┼─ router (and clients): 10.77.N.1
//!  node 3: 10.77.3.2 ─┘
//! ```

use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

/// The environment variable that selects the duration of faults.
const DURATION_VARIABLE: &str = "HIGHWATER_NETNS";

/// Serialises the tests, because three nodes need the whole machine.
static TEST_LOCK: Mutex<()> = Mutex::new(());

/// The environment variable with the prefix of the namespace names. It is set only in the test's child process,
/// which runs in the router's namespace.
const PREFIX_VARIABLE: &str = "HIGHWATER_NETNS_LAB";

/// The number of nodes.
pub(crate) const NODES: u8 = 3;

/// Controls the network from the router's namespace.
#[derive(Debug)]
pub(crate) struct Network {
    name: String,
}

/// Deletes the namespaces when dropped.
struct Namespaces {
    name: String,
}

/// Runs a command. Returns its standard error if it fails.
fn run(command_line: &str) -> Result<(), String> {
    let mut parts = command_line.split_whitespace();
    let program = parts.next().expect("a command has a name");
    let output = Command::new(program).args(parts).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("{command_line}: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command_line}: {}", String::from_utf8_lossy(&output.stderr).trim()))
}

impl Namespaces {
    fn create(name: &str) -> Result<Self, String> {
        run(&format!("ip netns add {name}r"))?;
        let namespaces = Self { name: name.to_owned() };
        run(&format!("ip -n {name}r link set lo up"))?;
        for node in 1..=NODES {
            run(&format!("ip netns add {name}n{node}"))?;
            run(&format!("ip -n {name}r link add v{node} type veth peer name eth0 netns {name}n{node}"))?;
            run(&format!("ip -n {name}r addr add 10.77.{node}.1/24 dev v{node}"))?;
            run(&format!("ip -n {name}r link set v{node} up"))?;
            run(&format!("ip -n {name}n{node} addr add 10.77.{node}.2/24 dev eth0"))?;
            run(&format!("ip -n {name}n{node} link set lo up"))?;
            run(&format!("ip -n {name}n{node} link set eth0 up"))?;
            run(&format!("ip -n {name}n{node} route add default via 10.77.{node}.1"))?;
        }
        let forward = format!("ip netns exec {name}r sh -c");
        let mut args: Vec<&str> = forward.split_whitespace().collect();
        args.push("echo 1 > /proc/sys/net/ipv4/ip_forward");
        let status = Command::new(args[0]).args(&args[1..]).status();
        match status {
            Ok(status) if status.success() => Ok(namespaces),
            _ => Err("packets cannot be forwarded".to_owned()),
        }
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        let name = &self.name;
        for node in 1..=NODES {
            // The setup may have failed before it created this namespace.
            let _ = run(&format!("ip netns del {name}n{node}"));
        }
        let _ = run(&format!("ip netns del {name}r"));
    }
}

impl Network {
    /// In the parent process, creates the namespaces, runs `test` again in the router's namespace, and returns
    /// `None`. In that child process, returns the network.
    pub(crate) fn enter(test: &str) -> Option<Self> {
        if let Ok(name) = std::env::var(PREFIX_VARIABLE) {
            return Some(Self { name });
        }
        let _guard = TEST_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let name = format!("hw{}", std::process::id());
        let namespaces = Namespaces::create(&name)
            .unwrap_or_else(|reason| panic!("root and iproute2 are needed: {reason}"));
        let program = std::env::current_exe().expect("the test binary has a path");
        let status = Command::new("ip")
            .args(["netns", "exec", &format!("{name}r")])
            .arg(program)
            .args(["--exact", &format!("faults::{test}"), "--nocapture"])
            .env(PREFIX_VARIABLE, &name)
            .status();
        drop(namespaces);
        assert!(status.expect("ip is installed").success(), "the child process failed; see its output");
        None
    }

    /// Whether `HIGHWATER_NETNS=long` selects long faults.
    pub(crate) fn is_long() -> bool {
        std::env::var(DURATION_VARIABLE).is_ok_and(|duration| duration == "long")
    }

    /// Returns the command prefix that runs a program in a node's namespace.
    pub(crate) fn exec_prefix(&self, node: u8) -> [String; 4] {
        ["ip", "netns", "exec", &format!("{}n{node}", self.name)].map(str::to_owned)
    }

    /// A node's address.
    pub(crate) fn address(node: u8) -> String {
        format!("10.77.{node}.2")
    }

    /// Drops all packets from `from` to `to`.
    pub(crate) fn block(&self, from: u8, to: u8) {
        let (from, to) = (Self::address(from), Self::address(to));
        run(&format!("ip rule add priority 100 from {from} to {to} blackhole"))
            .expect("the router drops packets");
    }

    /// Drops all packets between two nodes.
    pub(crate) fn block_both(&self, one: u8, other: u8) {
        self.block(one, other);
        self.block(other, one);
    }

    /// Removes all network faults.
    pub(crate) fn heal(&self) {
        while run("ip rule del priority 100").is_ok() {}
        for node in 1..=NODES {
            // This fails for a link that is not degraded.
            let _ = run(&format!("tc qdisc del dev v{node} root"));
        }
    }

    /// Adds delay and packet loss to the traffic towards a node.
    pub(crate) fn degrade(&self, node: u8) {
        let netem = run(&format!("tc qdisc add dev v{node} root netem delay 40ms 20ms loss 3%"));
        if let Err(reason) = netem {
            // Not every kernel has netem. A rate limit with a short queue also delays and drops packets.
            let rate_limit =
                run(&format!("tc qdisc add dev v{node} root tbf rate 2mbit burst 4kb latency 40ms"));
            rate_limit.unwrap_or_else(|other| panic!("this kernel cannot degrade a link: {reason}; {other}"));
        }
    }
}
