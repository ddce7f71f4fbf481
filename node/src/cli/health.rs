//! `highwater health`: for health checks that can run a program and nothing else, as in a container without a shell.

use super::serve::usual_port;
use crate::cli::settings::{self, SettingsArgs};
use clap::Args;
use highwater_broker::config::{AdminListener, HostPort, NodeConfig};
use highwater_cli_common::Output;
use highwater_cli_common::connect::block_on;
use highwater_platform::NodeCredentials;
use highwater_report::CliError;
use highwater_security::{MaybeTlsStream, TlsContext};
use serde::Serialize;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// How long a node may take to answer. A check that is given up by its runner says nothing.
const ANSWER_MAX: Duration = Duration::from_secs(4);

/// The longest answer that is read.
const ANSWER_BYTES_MAX: u64 = 64 << 10;

/// Flags of `highwater health`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater health
      exits with 0 if the node on this machine is ready for clients; if not, prints the reason and exits with 1
  highwater health --config /etc/highwater/server.properties
      finds the node by the settings that it was started with; variables such as HIGHWATER_LISTENERS count as well
  highwater health --sync
      exits with 0 if any one broker may be restarted now

The node answers at its admin port: at /readyz, or at /livez and /syncz.")]
pub(super) struct HealthArgs {
    /// The same as --config FILE
    #[arg(value_name = "FILE", conflicts_with = "config")]
    config_file: Option<PathBuf>,
    #[command(flatten)]
    settings: SettingsArgs,
    /// Ask only whether the process answers
    #[arg(long, conflicts_with = "sync")]
    live: bool,
    /// Ask whether all replicas are complete, so that any one broker may be restarted
    #[arg(long)]
    sync: bool,
}

#[derive(Serialize)]
struct Health<'a> {
    healthy: bool,
    /// What the node says.
    answer: &'a str,
}

/// Asks the node.
pub(super) fn run(args: &HealthArgs, output: Output) -> Result<(), CliError> {
    let mut given = args.settings.clone();
    given.config = given.config.or_else(|| args.config_file.clone());
    let config = settings::load(&given)?;
    let at = admin_port(&config)?;
    let tls = NodeCredentials::load_admin_tls(&config)
        .map_err(CliError::usage)?
        .map(|own| own.tls.current().loopback_client());
    let path = match (args.live, args.sync) {
        (true, _) => "/livez",
        (_, true) => "/syncz",
        _ => "/readyz",
    };
    let asked = block_on(async { Ok(tokio::time::timeout(ANSWER_MAX, ask(&at, tls, path)).await) })?
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let (status, answer) = asked.map_err(|error| {
        CliError::new(format!("no node answers at {at}: {error}\n  --admin HOST:PORT names another address"))
    })?;
    // A node that is not well says 503, and another program may say anything.
    if !matches!(status, 200 | 500 | 503) {
        return Err(CliError::new(format!(
            "another program answers at {at}: HTTP status {status} for {path}\n  --admin HOST:PORT names the node's admin port"
        )));
    }
    let (healthy, answer) = (status == 200, answer.trim());
    if healthy || output.is_json() {
        output.print(&Health { healthy, answer }, |health| health.answer.to_owned())?;
    }
    if healthy { Ok(()) } else { Err(CliError::new(answer)) }
}

/// Where the node with these settings tells how it is.
fn admin_port(config: &NodeConfig) -> Result<HostPort, CliError> {
    let here = |port| HostPort { host: "127.0.0.1".to_owned(), port };
    let by_chance = || {
        CliError::usage(
            "the node's admin port is a free one that it took at its start: use --admin with the port in its ready line, or set \
             highwater.admin.listener to HOST:PORT",
        )
    };
    match &config.admin {
        AdminListener::At(at) if at.port == 0 => Err(by_chance()),
        AdminListener::At(at) if at.is_wildcard() => Ok(here(at.port)),
        AdminListener::At(at) => Ok(at.clone()),
        AdminListener::None => Err(CliError::usage(
            "this node has no admin port: highwater.admin.listener is none. Set it to HOST:PORT",
        )),
        AdminListener::Default => {
            let clients = config.listeners.first().map_or(0, |listener| listener.bind.port);
            usual_port(clients).map(here).ok_or_else(by_chance)
        }
    }
}

/// Gets a page: its status and text.
async fn ask(at: &HostPort, tls: Option<Arc<TlsContext>>, path: &str) -> io::Result<(u16, String)> {
    let stream = TcpStream::connect((at.host.as_str(), at.port)).await?;
    let mut stream = match tls {
        Some(tls) => MaybeTlsStream::connect(&tls, None, stream).await?,
        None => MaybeTlsStream::plain(stream),
    };
    // Without a version that keeps connections open the answer ends with the stream.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {at}\r\n\r\n").as_bytes()).await?;
    let mut answer = Vec::new();
    stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await?;
    parsed(&String::from_utf8_lossy(&answer))
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "that is no admin port"))
}

fn parsed(answer: &str) -> Option<(u16, String)> {
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let status = head.strip_prefix("HTTP/1.")?.split(' ').nth(1)?.parse().ok()?;
    Some((status, body.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_broker::config::ConfigLoader;

    #[test]
    fn the_admin_port_follows_from_the_settings() {
        let at = |lines: &[&str]| {
            let loader = lines.iter().fold(ConfigLoader::new(), |loader, line| loader.set_argument(line));
            admin_port(&loader.finish().unwrap()).map(|at| at.to_string()).map_err(|error| error.to_string())
        };
        assert_eq!(at(&[]).unwrap(), "127.0.0.1:9697");
        assert_eq!(at(&["listeners=PLAINTEXT://0.0.0.0:9094"]).unwrap(), "127.0.0.1:9699");
        assert_eq!(at(&["highwater.admin.listener=0.0.0.0:9644"]).unwrap(), "127.0.0.1:9644");
        assert_eq!(at(&["highwater.admin.listener=10.0.0.7:9644"]).unwrap(), "10.0.0.7:9644");
        assert!(at(&["listeners=PLAINTEXT://:19092"]).unwrap_err().contains("a free one"));
        assert!(at(&["highwater.admin.listener=none"]).unwrap_err().contains("highwater.admin.listener"));
    }

    #[test]
    fn an_answer_has_a_status_and_a_text() {
        let answer = "HTTP/1.0 503 Service Unavailable\r\ncontent-length: 14\r\n\r\nshutting down\n";
        assert_eq!(parsed(answer), Some((503, "shutting down\n".to_owned())));
        assert_eq!(parsed("SSH-2.0-OpenSSH\r\n"), None);
    }
}
