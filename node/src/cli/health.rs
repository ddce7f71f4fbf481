//! `highwater health`: for health checks that can run a program and nothing else, as in a container without a shell.

use super::serve::default_admin_port;
use super::stop_wait::{Probes, StopOutcome, StopWait};
use crate::cli::settings::{self, SettingsArgs};
use clap::Args;
use highwater_broker::config::{AdminListener, HostPort, NodeConfig};
use highwater_command_support::Output;
use highwater_command_support::connect::block_on;
use highwater_operations::CliError;
use highwater_operations::health::{COLLECTION_TIME_MAX, HealthSummary};
use highwater_platform::NodeCredentials;
use highwater_security::{MaybeTlsStream, TlsContext};
use serde::Serialize;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Short enough that the check can print a reason before its runner kills it.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

/// The size limit of a response. That of `/riskz` grows with the number of nodes.
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

/// Flags of `highwater health`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater health
      exits with 0 if the node on this machine is ready for clients; if not, prints the reason and exits with 1
  highwater health --config /etc/highwater/server.properties
      finds the node's address from its settings file and from variables such as HIGHWATER_LISTENERS
  highwater health --sync
      exits with 0 if the node's partitions and the metadata quorum are in sync;
      also prints what would stop working if a node or rack failed
  highwater health --strict
      like --sync, but also fails if the cluster could not survive losing a node or rack,
      or if a node reports a problem

The command queries the node's admin port. It requests /readyz by default, and /livez with --live. With --sync or \
--strict, it requests /syncz and /riskz.")]
pub(super) struct HealthArgs {
    /// The node's settings file. You can also pass the file with --config
    #[arg(value_name = "FILE", conflicts_with = "config")]
    config_file: Option<PathBuf>,
    #[command(flatten)]
    settings: SettingsArgs,
    /// Check only that the node's process responds
    #[arg(long, conflicts_with = "sync")]
    live: bool,
    /// Check that the node's partitions and the metadata quorum are in sync, and print what would stop working if a
    /// node or rack failed
    #[arg(long)]
    sync: bool,
    /// Run the checks of --sync, and also require that the cluster can survive the loss of any one node or rack. With
    /// --strict, the command also fails if any node reports a problem, or if the cluster's health cannot be determined
    #[arg(long, conflicts_with = "live")]
    strict: bool,
    /// Wait up to this many seconds for the node's partitions and the metadata quorum to be in sync. The command
    /// succeeds once both have stayed in sync for ten seconds. If the node is not serving clients, the command stops
    /// waiting and succeeds. If another node stops only during the wait, as when you delete a whole cluster, the command
    /// waits at most five more minutes. Use this flag before you stop the node, for example in a Kubernetes pre-stop hook
    #[arg(long, value_name = "SECONDS", conflicts_with_all = ["live", "sync", "strict"])]
    before_stop: Option<u32>,
}

#[derive(Serialize)]
struct Health<'a> {
    healthy: bool,
    /// The node's response.
    #[serde(rename = "answer")]
    response_text: &'a str,
    /// Present with `--sync` and `--strict`.
    #[serde(flatten)]
    summary: Option<HealthSummary>,
}

/// Queries the node's admin port.
pub(super) fn run(args: &HealthArgs, output: Output) -> Result<(), CliError> {
    let mut given = args.settings.clone();
    given.config = given.config.or_else(|| args.config_file.clone());
    let config = settings::load(&given)?;
    let at = admin_port(&config)?;
    let tls = NodeCredentials::load_admin_tls(&config)
        .map_err(CliError::usage)?
        .map(|own| own.tls.current().loopback_client());
    if let Some(seconds) = args.before_stop {
        let response_text = block_on(wait_until_stoppable(&at, tls, Duration::from_secs(seconds.into())))?;
        return output.print(&Health { healthy: true, response_text, summary: None }, human);
    }
    let checks_sync = args.sync || args.strict;
    let path = match (args.live, checks_sync) {
        (true, _) => "/livez",
        (_, true) => "/syncz",
        _ => "/readyz",
    };
    let result = block_on(async {
        Ok(tokio::time::timeout(RESPONSE_TIMEOUT, http_get(&at, tls.clone(), path)).await)
    })?
    .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    let (status, response_text) = result.map_err(|error| {
        CliError::new(format!("no node answers at {at}: {error}\n  --admin HOST:PORT names another address"))
    })?;
    // An unhealthy node responds with 503. An unexpected status indicates another program.
    if !matches!(status, 200 | 500 | 503) {
        return Err(CliError::new(format!(
            "another program answers at {at}: HTTP status {status} for {path}\n  --admin HOST:PORT names the node's admin port"
        )));
    }
    let summary =
        if checks_sync { Some(block_on(async { Ok(fetch_summary(&at, tls).await) })?) } else { None };
    let mut health = Health { healthy: status == 200, response_text: response_text.trim(), summary };
    if args.strict && health.healthy && !health.summary.as_ref().is_some_and(HealthSummary::is_clear) {
        health.healthy = false;
        health.response_text = "the cluster has risks or findings, or they are unknown";
    }
    output.print(&health, human)?;
    if health.healthy { Ok(()) } else { Err(CliError::new(health.response_text)) }
}

/// Waits until the node's partitions and the voters are in sync. A node that serves no clients need not wait,
/// because the cluster already works without it, and a restart may be what it needs.
async fn wait_until_stoppable(
    at: &HostPort,
    tls: Option<Arc<TlsContext>>,
    wait_max: Duration,
) -> Result<&'static str, CliError> {
    let started_at = tokio::time::Instant::now();
    let probe = async |path: &str| {
        tokio::time::timeout(RESPONSE_TIMEOUT, http_get(at, tls.clone(), path)).await.ok()?.ok()
    };
    let mut wait = StopWait::new(wait_max);
    loop {
        let obstacle = match probe("/syncz?stopping").await {
            Some((200, _)) => None,
            Some((_, reason)) => Some(reason),
            None => Some(format!("no node responds at {at}")),
        };
        let is_serving = matches!(probe("/readyz").await, Some((200, _)));
        let probes = Probes { is_synced: obstacle.is_none(), is_serving };
        match wait.observe(started_at.elapsed(), probes) {
            Some(StopOutcome::Synced) => return Ok("ok"),
            Some(StopOutcome::NotServing) => return Ok("the node serves no clients"),
            Some(StopOutcome::TimedOut) => return Err(CliError::new(obstacle.unwrap_or_default().trim())),
            None => tokio::time::sleep(Duration::from_secs(1)).await,
        }
    }
}

/// Omits the reason for a failure, which goes to standard error.
fn human(health: &Health<'_>) -> String {
    let summary = health.summary.as_ref().map(ToString::to_string).unwrap_or_default();
    if health.healthy { format!("{}\n{summary}", health.response_text) } else { summary }
}

async fn fetch_summary(at: &HostPort, tls: Option<Arc<TlsContext>>) -> HealthSummary {
    match tokio::time::timeout(COLLECTION_TIME_MAX + RESPONSE_TIMEOUT, http_get(at, tls, "/riskz")).await {
        Ok(Ok((status, body))) => serde_json::from_str(&body).unwrap_or_else(|_| {
            HealthSummary::unavailable(format!(
                "/riskz has no report (HTTP status {status}); the node may run an older release"
            ))
        }),
        Ok(Err(error)) => HealthSummary::unavailable(error),
        Err(_) => HealthSummary::unavailable("the node did not respond in time"),
    }
}

/// Derives the address of the node's admin port from its settings.
fn admin_port(config: &NodeConfig) -> Result<HostPort, CliError> {
    let loopback = |port| HostPort { host: "127.0.0.1".to_owned(), port };
    let unknown_port = || {
        CliError::usage(
            "the node's admin port is a free one that it took at its start: use --admin with the port in its ready line, or set \
             highwater.admin.listener to HOST:PORT",
        )
    };
    match &config.admin {
        AdminListener::At(at) if at.port == 0 => Err(unknown_port()),
        AdminListener::At(at) if at.is_wildcard() => Ok(loopback(at.port)),
        AdminListener::At(at) => Ok(at.clone()),
        AdminListener::None => Err(CliError::usage(
            "this node has no admin port: highwater.admin.listener is none. Set it to HOST:PORT",
        )),
        AdminListener::Default => {
            let clients = config.listeners.first().map_or(0, |listener| listener.bind.port);
            default_admin_port(clients).map(loopback).ok_or_else(unknown_port)
        }
    }
}

/// Returns the status and the body of the response.
async fn http_get(at: &HostPort, tls: Option<Arc<TlsContext>>, path: &str) -> io::Result<(u16, String)> {
    let stream = TcpStream::connect((at.host.as_str(), at.port)).await?;
    let mut stream = match tls {
        Some(tls) => MaybeTlsStream::connect(&tls, None, stream).await?,
        None => MaybeTlsStream::plain(stream),
    };
    // HTTP/1.0 has no keep-alive, so the response ends with the stream.
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {at}\r\n\r\n").as_bytes()).await?;
    let mut response_text = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response_text).await?;
    parse_response(&String::from_utf8_lossy(&response_text))
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "that is no admin port"))
}

fn parse_response(response_text: &str) -> Option<(u16, String)> {
    let (head, body) = response_text.split_once("\r\n\r\n")?;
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
    fn a_response_has_a_status_and_a_body() {
        let response_text = "HTTP/1.0 503 Service Unavailable\r\ncontent-length: 14\r\n\r\nshutting down\n";
        assert_eq!(parse_response(response_text), Some((503, "shutting down\n".to_owned())));
        assert_eq!(parse_response("SSH-2.0-OpenSSH\r\n"), None);
    }
}
