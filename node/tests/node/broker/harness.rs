//! Starts and stops brokers. Each broker is a separate process with its own port, and is killed when dropped.

use crate::launcher::{Server, isolated, program};
use crate::retry::{Retry, ensure};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The limit for every wait. It is long enough for a loaded machine, so reaching it means failure.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Builds a `highwater serve` command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Serve {
    wrapper: Vec<String>,
    args: Vec<String>,
    listen: Option<String>,
}

impl Serve {
    /// Uses `dir` as the data directory.
    pub(crate) fn at(dir: &Path) -> Self {
        Self::default().args(["--data-dir", &dir.display().to_string()])
    }

    /// Uses a temporary data directory, which the broker removes when it stops.
    pub(crate) fn ephemeral() -> Self {
        Self::default().args(["--ephemeral"])
    }

    pub(crate) fn args<'a>(mut self, args: impl IntoIterator<Item = &'a str>) -> Self {
        self.args.extend(args.into_iter().map(str::to_owned));
        self
    }

    pub(crate) fn set(self, setting: &str) -> Self {
        self.args(["--set", setting])
    }

    /// Listens on `address` instead of a free port. An empty address omits `--listen`.
    pub(crate) fn listen(mut self, address: &str) -> Self {
        self.listen = Some(address.to_owned());
        self
    }

    /// Appends the broker's command line to `wrapper`, which must `exec` it.
    pub(crate) fn wrapped_in(mut self, wrapper: &[&str]) -> Self {
        self.wrapper = wrapper.iter().map(|&arg| arg.to_owned()).collect();
        self
    }

    fn command(&self) -> Command {
        let binary = env!("CARGO_BIN_EXE_highwater");
        let mut args = self.wrapper.iter().map(String::as_str).chain([binary, "serve"]);
        let mut command = isolated(args.next().expect("the command line includes the binary"));
        command.args(args).args(&self.args);
        match self.listen.as_deref() {
            Some("") => {}
            address => {
                command.args(["--listen", address.unwrap_or("127.0.0.1:0")]);
            }
        }
        command
    }

    /// Starts the broker, and waits until it is ready.
    pub(crate) fn start(&self) -> Broker {
        Server::start(&mut self.command(), TEST_TIMEOUT)
    }

    /// Starts the broker without waiting.
    pub(crate) fn spawn(&self) -> Broker {
        Server::spawn(&mut self.command(), TEST_TIMEOUT)
    }

    /// Starts a broker that must exit before it becomes ready. Returns its exit code and log.
    pub(crate) fn start_and_fail(&self) -> (Option<i32>, String) {
        let mut broker = self.spawn();
        let status = broker.wait_for_exit();
        let mut stdout = String::new();
        broker.take_stdout().read_to_string(&mut stdout).expect("standard output is text");
        assert_eq!(stdout, "", "the broker must not print a ready line");
        (status.code(), broker.log())
    }
}

/// A running broker. Killed when dropped.
pub(crate) type Broker = Server;

impl Broker {
    /// Returns the address of the client listener.
    pub(crate) fn address(&self) -> SocketAddr {
        let listen = self.ready_value("listen").unwrap_or_else(|| panic!("no listen= in {:?}", self.ready()));
        listen.parse().expect("an address")
    }

    /// Waits until the log contains `part`. The broker writes its log asynchronously.
    #[track_caller]
    pub(crate) fn wait_for_log(&self, part: &str) {
        Retry::within(TEST_TIMEOUT).interval_ms(20).run(|| {
            let log = self.log();
            ensure(log.contains(part), || format!("'{part}' is not in the log\n{log}"))
        });
    }

    /// Runs a command against the broker. Returns its standard output followed by its standard error.
    pub(crate) fn command(&self, command_line: &str) -> String {
        let output = program()
            .args(command_line.split(' '))
            .env("HIGHWATER_BOOTSTRAP", self.address().to_string())
            .output()
            .expect("the process runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    /// Sends a GET request to the admin port. Returns the status and body.
    pub(crate) fn admin_get(&self, path: &str) -> (u16, String) {
        let address: SocketAddr =
            self.ready_value("admin").expect("an admin port").parse().expect("an address");
        http_get(address, path)
    }
}

pub(crate) fn http_get(address: SocketAddr, path: &str) -> (u16, String) {
    http_get_with_host(address, "test", path)
}

/// Sends a GET request with the given `Host` header. Returns the status and body.
pub(crate) fn http_get_with_host(address: SocketAddr, host: &str, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).expect("the admin port accepts connections");
    stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("a timeout can be set");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
        .expect("the request is sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("the server responds");
    let status = response.split_whitespace().nth(1).and_then(|code| code.parse().ok());
    let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    (status.expect("an HTTP status"), body.to_owned())
}
