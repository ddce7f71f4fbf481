//! How commands reach a broker.

use crate::client_settings::{BOOTSTRAP, ClientSettingsArgs};
use crate::dev_cluster;
use crate::output::note;
use crate::waiting::{ReportBackoff, report_waits};
use clap::Args;
use highwater_client::{ClientError, ClientOptions, Cluster, ClusterOptions};
use highwater_core::config::ConfigMap;
use highwater_core::security::SecurityProtocol;
use highwater_input::{CLIENT_PORT, HostPort};
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route};
use highwater_operations::error::error_text;
use highwater_security::SecureDial;
use std::cell::OnceCell;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::{Duration, Instant};

/// Flags of every command that talks to a broker.
#[derive(Clone, Debug, Args)]
pub struct ConnectArgs {
    /// The brokers to contact first, as a comma-separated list [default: 127.0.0.1:9092]
    #[arg(short = 'b', long, value_name = "HOST:PORT", env = "HIGHWATER_BOOTSTRAP")]
    bootstrap: Option<String>,
    #[command(flatten)]
    client: ClientSettingsArgs,
    /// Read once, because the file may be a pipe.
    #[arg(skip)]
    settings: OnceCell<ConfigMap>,
    #[arg(skip)]
    dev_nodes: OnceCell<Option<String>>,
}

impl ConnectArgs {
    /// The client's settings, with the addresses of the brokers.
    pub fn settings(&self) -> Result<&ConfigMap, CliError> {
        if let Some(settings) = self.settings.get() {
            return Ok(settings);
        }
        let mut settings = self.client.load()?;
        let bootstrap = self.bootstrap.clone().or_else(|| settings.remove(BOOTSTRAP));
        settings
            .insert(BOOTSTRAP.to_owned(), bootstrap.unwrap_or_else(|| format!("127.0.0.1:{CLIENT_PORT}")));
        Ok(self.settings.get_or_init(|| settings))
    }

    /// Returns the bootstrap addresses. Without the flag, the first node of `highwater dev` expands to all its nodes.
    pub fn bootstrap(&self) -> Result<&str, CliError> {
        let named = &self.settings()?[BOOTSTRAP];
        if self.has_bootstrap_flag() {
            return Ok(named);
        }
        Ok(self.dev_nodes.get_or_init(|| dev_cluster::addresses_behind(named)).as_ref().unwrap_or(named))
    }

    /// Whether the command line itself names the brokers.
    pub(crate) fn has_bootstrap_flag(&self) -> bool {
        self.bootstrap.is_some() && self.bootstrap != std::env::var("HIGHWATER_BOOTSTRAP").ok()
    }

    /// Returns a dialer with the configured TLS and SASL settings.
    pub fn dial(&self) -> Result<SecureDial, CliError> {
        SecureDial::of(self.settings()?).map_err(CliError::usage)
    }

    /// Connects to the cluster, and runs `work` with the client.
    pub fn run<T, F>(&self, work: impl FnOnce(Client) -> F) -> Result<T, CliError>
    where
        F: Future<Output = Result<T, CliError>>,
    {
        self.run_within(Duration::ZERO, work)
    }

    /// Like [`Self::run`], for a command that should wait. Retries the connection for `timeout`, because a broker may
    /// be restarting.
    pub fn run_within<T, F>(&self, timeout: Duration, work: impl FnOnce(Client) -> F) -> Result<T, CliError>
    where
        F: Future<Output = Result<T, CliError>>,
    {
        let mut done = None;
        let slot = &mut done;
        self.run_boxed(timeout, Box::new(move |cluster| boxed(work(cluster), slot)))?;
        Ok(done.expect("work that succeeds leaves its value"))
    }

    fn run_boxed<'a>(
        &self,
        timeout: Duration,
        work: Box<dyn FnOnce(Client) -> Work<'a> + 'a>,
    ) -> Result<(), CliError> {
        block_on(async {
            let cluster = reach_within(timeout, self.dial()?, self.bootstrap()?, "--bootstrap").await?;
            tokio::select! {
                biased;
                done = work(cluster.clone()) => match done {
                    Ok(()) => Ok(()),
                    Err(error) => Err(error.with_nearest_topic(&cluster).await),
                },
                () = report_waits(&cluster) => unreachable!("the reporting loop never returns"),
            }
        })
    }

    /// Connects to the cluster, or fails quickly with the reason.
    pub async fn connect(&self) -> Result<Client, CliError> {
        reach(self.dial()?, self.bootstrap()?, "--bootstrap").await
    }
}

/// How long a command retries refused connections. A broker that has just started may still be opening its data.
const STARTING_MAX: Duration = Duration::from_secs(2);

/// Connects to the cluster at `bootstrap`, which `flag` named. Fails quickly, because a user is waiting.
pub async fn reach(dial: SecureDial, bootstrap: &str, flag: &str) -> Result<Client, CliError> {
    reach_within(Duration::ZERO, dial, bootstrap, flag).await
}

async fn reach_within(
    timeout: Duration,
    dial: SecureDial,
    bootstrap: &str,
    flag: &str,
) -> Result<Client, CliError> {
    let client = ClientOptions {
        client_id: "highwater-cli".into(),
        connect_max: Duration::from_secs(5),
        ..ClientOptions::default()
    };
    let options = ClusterOptions { client, call_max: Duration::from_secs(20), ..ClusterOptions::default() };
    let protocol = dial.protocol();
    let bootstrap = &addresses_for(protocol, bootstrap).map_err(|error| error.context(flag))?;
    let cluster = Cluster::new(Route::Advertised(dial), bootstrap, options)
        .map_err(|error| CliError::usage(format!("{flag}: {error}")))?;
    let (started, mut backoff) = (Instant::now(), ReportBackoff::new());
    loop {
        let reached = tokio::select! {
            biased;
            reached = cluster.refresh(Some(&[])) => reached,
            () = report_waits(&cluster) => unreachable!("the reporting loop never returns"),
        };
        match reached {
            Ok(_) => return Ok(cluster),
            Err(error) if error.is_retriable() && started.elapsed() < timeout => {
                if backoff.is_due(started.elapsed()) {
                    note(format!("waiting: no broker answers at {bootstrap} ({})", error_text(&error)));
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Err(ClientError::Io(io::ErrorKind::ConnectionRefused)) if started.elapsed() < STARTING_MAX => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Err(error) => return Err(unreachable(bootstrap, flag, protocol, &error)),
        }
    }
}

/// The addresses in `bootstrap`, for a client of this protocol.
pub fn addresses_for(protocol: SecurityProtocol, bootstrap: &str) -> Result<String, CliError> {
    // As in Java, security.protocol decides, and a prefix such as `SSL://` is ignored. The prefix indicates a mistake
    // only if the protocol is the default.
    let words = bootstrap.split(',').map(|word| match word.split_once("://") {
        Some((_, address)) if protocol != SecurityProtocol::default() => address,
        _ => word,
    });
    addresses(&Vec::from_iter(words).join(","))
}

/// Normalizes a list of addresses, so that each has a host and a port.
fn addresses(text: &str) -> Result<String, CliError> {
    let words = text.split(',').map(str::trim).filter(|word| !word.is_empty());
    let addresses: Vec<String> = words
        .map(|word| match HostPort::parse(word, Some(CLIENT_PORT)).map_err(CliError::invalid_input)? {
            HostPort { port: 0, .. } => {
                Err(CliError::usage(format!("nobody can connect to port 0 of '{word}'")))
            }
            HostPort { host, port } if host.is_empty() => Ok(format!("localhost:{port}")),
            at => Ok(at.to_string()),
        })
        .collect::<Result<_, _>>()?;
    if addresses.is_empty() { Err(CliError::usage("no broker is named")) } else { Ok(addresses.join(",")) }
}

fn unreachable(bootstrap: &str, flag: &str, protocol: SecurityProtocol, error: &ClientError) -> CliError {
    let (cause, advice) = match error {
        ClientError::Security(cause) if protocol == SecurityProtocol::default() => {
            (cause.clone(), "--config FILE names a client.properties with the settings".to_owned())
        }
        ClientError::Security(cause) => {
            return CliError::new(format!("no connection to {bootstrap}: {cause}"));
        }
        ClientError::Io(io::ErrorKind::ConnectionRefused) => (
            "connection refused".to_owned(),
            format!(
                "is a broker running there? `highwater serve` starts one; {flag} HOST:PORT names another"
            ),
        ),
        ClientError::TimedOut => (
            "no answer in time".to_owned(),
            "is the address right, and does a firewall let the connection through?".to_owned(),
        ),
        ClientError::Closed
        | ClientError::Io(io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset) => (
            "the connection was closed at once".to_owned(),
            match (protocol.has_tls, protocol.has_sasl) {
                (false, false) => {
                    "is that port Kafka's protocol without TLS or SASL? If it has them, --config FILE names \
                     a client.properties"
                }
                _ => "does security.protocol fit that listener? The broker's log says why it closed",
            }
            .to_owned(),
        ),
        ClientError::Io(_) => (error_text(error), "is the host name right?".to_owned()),
        other => (error_text(other), "is that a Kafka-compatible broker?".to_owned()),
    };
    CliError::new(format!("no broker reached at {bootstrap}: {cause}\n  {advice}"))
}

/// A command's type-erased future, which avoids compiling the runtime's code again for each command.
type Work<'a> = Pin<Box<dyn Future<Output = Result<(), CliError>> + 'a>>;

fn boxed<'a, T>(work: impl Future<Output = Result<T, CliError>> + 'a, slot: &'a mut Option<T>) -> Work<'a> {
    Box::pin(async move {
        *slot = Some(work.await?);
        Ok(())
    })
}

/// Runs a command's future on threads of its own.
pub fn block_on<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let mut done = None;
    block_on_boxed(boxed(work, &mut done))?;
    Ok(done.expect("work that succeeds leaves its value"))
}

fn block_on_boxed(work: Work<'_>) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .thread_name("hw-cli")
        .build()
        .map_err(|error| CliError::new(format!("threads cannot be started: {error}")))?;
    let done = runtime.block_on(work);
    // A thread that reads standard input may never end.
    runtime.shutdown_background();
    done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_are_named_as_kafkas_clients_take_them() {
        for (text, read) in [
            ("a:1,b:2", "a:1,b:2"),
            ("PLAINTEXT://a:1, b,", "a:1,b:9092"),
            (":9093", "localhost:9093"),
            ("[::1]", "[::1]:9092"),
        ] {
            assert_eq!(addresses(text).unwrap(), read, "{text}");
        }
        for text in ["", ",", "a:0", "a b", "SSL://a:9093", "9092"] {
            assert!(addresses(text).is_err(), "{text}");
        }
    }
}
