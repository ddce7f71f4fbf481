//! Starts and stops brokers. Each is a process of its own on a port of its own, and dies with its guard.

use crate::launcher::{Server, isolated, program};
use crate::retry::{Retry, ensure};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Long enough for a loaded machine: whoever waits that long has failed.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// How a broker is to be started.
#[derive(Clone, Debug, Default)]
pub(crate) struct Serve {
    wrapper: Vec<String>,
    args: Vec<String>,
    listen: Option<String>,
}

impl Serve {
    /// With its data in this directory.
    pub(crate) fn at(dir: &Path) -> Self {
        Self::default().args(["--data-dir", &dir.display().to_string()])
    }

    /// With a directory that goes with it.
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

    /// On this address instead of a free port.
    pub(crate) fn listen(mut self, address: &str) -> Self {
        self.listen = Some(address.to_owned());
        self
    }

    /// As the last arguments of another command, which must become the broker by `exec`.
    pub(crate) fn under(mut self, wrapper: &[&str]) -> Self {
        self.wrapper = wrapper.iter().map(|&word| word.to_owned()).collect();
        self
    }

    fn command(&self) -> Command {
        let binary = env!("CARGO_BIN_EXE_highwater");
        let mut words = self.wrapper.iter().map(String::as_str).chain([binary, "serve"]);
        let mut command = isolated(words.next().expect("there is the binary at least"));
        command.args(words).args(&self.args);
        match self.listen.as_deref() {
            Some("") => {}
            address => {
                command.args(["--listen", address.unwrap_or("127.0.0.1:0")]);
            }
        }
        command
    }

    /// Starts it, and waits until it serves.
    pub(crate) fn start(&self) -> Broker {
        Server::start(&mut self.command(), PATIENCE)
    }

    /// Starts it, and does not wait.
    pub(crate) fn spawn(&self) -> Broker {
        Server::spawn(&mut self.command(), PATIENCE)
    }

    /// Starts one that cannot serve; answers its exit code and what it said.
    pub(crate) fn refused(&self) -> (Option<i32>, String) {
        let mut broker = self.spawn();
        let status = broker.wait_end();
        let mut said = String::new();
        broker.take_stdout().read_to_string(&mut said).expect("standard output is text");
        assert_eq!(said, "", "nothing is ready");
        (status.code(), broker.log())
    }
}

/// A running broker. Killed when dropped.
pub(crate) type Broker = Server;

impl Broker {
    /// Where it listens.
    pub(crate) fn address(&self) -> SocketAddr {
        let told = self.told("listen").unwrap_or_else(|| panic!("no listen= in {:?}", self.ready()));
        told.parse().expect("an address")
    }

    /// Waits for a line in the log: a broker does not wait until it is written.
    #[track_caller]
    pub(crate) fn says(&self, part: &str) {
        Retry::within(PATIENCE).interval_ms(20).run(|| {
            let log = self.log();
            ensure(log.contains(part), || format!("'{part}' is not in the log\n{log}"))
        });
    }

    /// Runs a command against it. Answers what it printed, on both outputs.
    pub(crate) fn command(&self, words: &str) -> String {
        let ran = program()
            .args(words.split(' '))
            .env("HIGHWATER_BOOTSTRAP", self.address().to_string())
            .output()
            .expect("it runs");
        String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned()
    }

    /// One page of the admin port: its status and body.
    pub(crate) fn page(&self, path: &str) -> (u16, String) {
        let address: SocketAddr = self.told("admin").expect("an admin port").parse().expect("an address");
        http_page(address, path)
    }
}

pub(crate) fn http_page(address: SocketAddr, path: &str) -> (u16, String) {
    http_page_at(address, "test", path)
}

/// As a client asks that knows the port under a name.
pub(crate) fn http_page_at(address: SocketAddr, host: &str, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).expect("the admin port answers");
    stream.set_read_timeout(Some(PATIENCE)).expect("a timeout can be set");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")
        .expect("it takes a request");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    let status = answer.split_whitespace().nth(1).and_then(|code| code.parse().ok());
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    (status.expect("an HTTP status"), body.to_owned())
}
