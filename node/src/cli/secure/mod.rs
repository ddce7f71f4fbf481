//! `highwater secure init`: generates a certificate authority, certificates and settings for a secured cluster.

mod addresses;
pub(super) mod files;

use addresses::{AltName, password_address, peer_address};
use clap::{Args, Subcommand};
use files::{Folder, Identity, lines};
use highwater_broker::config::{CLIENT_PORT, HostPort};
use highwater_client::random_text;
use highwater_command_support::Output;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{table, text};
use highwater_core::config::ConfigMap;
use highwater_core::security::sasl::Mechanism;
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, with_note};
use highwater_security::CertificateAuthority;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

const DAY: Duration = Duration::from_secs(86_400);
const AUTHORITY_DAYS: u32 = 3650;
/// The common name in all node certificates, by which nodes recognize each other.
const NODE_NAME: &str = "highwater-node";
const ADMIN: &str = "admin";

/// What to set up.
#[derive(Debug, Subcommand)]
pub(super) enum SecureCommand {
    /// Generate a certificate authority (CA), and the certificates and settings files that nodes and clients need
    Init(InitArgs),
}

/// Flags of `highwater secure init`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater secure init
      generates the files for one broker on this machine, in ./highwater-secure
  highwater secure init --node kafka1.example.com,kafka2.example.com,kafka3.example.com
      generates the files for a three-node cluster
  highwater secure init --node kafka1,kafka2,kafka3 --alt-name 1=10.0.0.1,2=10.0.0.2,3=10.0.0.3
      adds IP addresses to the certificates, for nodes that connect to each other by IP address
  highwater secure init --client billing
      lets the principal User:CN=billing log in with a certificate; passwords then work at port 9292
  sudo highwater secure init /etc/highwater/secure --owner highwater
      makes `highwater`, the account of the systemd service, the owner of the nodes' files

The command does not overwrite existing files. To renew a certificate, delete its file and run the same command \
again.")]
pub(super) struct InitArgs {
    /// Write the files into this directory
    #[arg(value_name = "DIR", default_value = "highwater-secure")]
    dir: PathBuf,
    /// The addresses that clients use to reach the nodes. List node 1 first, then node 2, and so on
    #[arg(long = "node", value_name = "HOST[:PORT]", value_delimiter = ',', default_value = "localhost:9092", value_parser = parse_node)]
    nodes: Vec<HostPort>,
    /// Add a host name or IP address to the certificate of the Nth node in --node; may be repeated
    #[arg(long = "alt-name", value_name = "N=HOST", value_delimiter = ',')]
    alt_names: Vec<String>,
    /// Generate a certificate for this client; may be repeated. In new settings files, the client port then requires a
    /// certificate, and users with passwords connect to the port that is 200 higher
    #[arg(long = "client", value_name = "NAME", value_parser = parse_client)]
    clients: Vec<String>,
    /// The system account that will own the nodes' files, such as the account that runs the systemd service. To use
    /// this flag, run the command as root
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
    /// How many days the node and client certificates remain valid
    #[arg(long, value_name = "N", default_value_t = 825, value_parser = clap::value_parser!(u32).range(1..=i64::from(AUTHORITY_DAYS)))]
    days: u32,
    #[command(flatten)]
    dry_run: DryRunArgs,
}

impl InitArgs {
    const fn has_mutual_tls(&self) -> bool {
        !self.clients.is_empty()
    }

    /// Returns the address at which the node with the client address `node` accepts passwords.
    fn sasl_address(&self, node: &HostPort) -> HostPort {
        if self.has_mutual_tls() { password_address(node) } else { node.clone() }
    }
}

fn parse_node(text: &str) -> Result<HostPort, CliError> {
    let at = HostPort::parse(text, Some(CLIENT_PORT)).map_err(CliError::invalid_input)?;
    if at.is_wildcard() {
        Err(CliError::usage("a certificate needs the name or address by which clients reach the node"))
    } else {
        Ok(at)
    }
}

fn parse_client(name: &str) -> Result<String, CliError> {
    if name == NODE_NAME || name.is_empty() {
        Err(CliError::usage("a client needs a name of its own"))
    } else {
        Ok(name.to_owned())
    }
}

/// Returns a validity period that starts a day ago, to tolerate clock skew.
fn valid_for(days: u32) -> Range<SystemTime> {
    SystemTime::now() - DAY..SystemTime::now() + DAY * days
}

/// Generates the files that do not exist yet.
pub(super) fn run(SecureCommand::Init(args): &SecureCommand, output: Output) -> Result<(), CliError> {
    if let Some(twice) =
        args.nodes.iter().find(|at| args.nodes.iter().filter(|other| other == at).count() > 1)
    {
        return Err(CliError::usage(format!(
            "--node names {twice} twice: nodes on one machine need ports of their own"
        )));
    }
    // Existing settings may have been edited, and must not prevent the renewal of a certificate.
    if (1..=args.nodes.len()).any(|id| !args.dir.join(format!("node-{id}.properties")).exists()) {
        addresses::check_ports(&args.nodes, args.has_mutual_tls())?;
    }
    let owner = args.owner.as_deref().map(files::user_id).transpose()?;
    let mode = args.dry_run.mode();
    let mut folder = populate(args, ChangeMode::DryRun)?;
    if mode == ChangeMode::Apply {
        let incomplete =
            |error| with_note(error, "the files written so far stay; repeat the command to finish");
        folder = populate(args, mode).map_err(incomplete)?;
        if let Some(owner) = owner {
            // The user who runs this command keeps the authority's key and the clients' files.
            folder
                .transfer_ownership(owner, |name| name == "ca.pem" || name.starts_with("node-"))
                .map_err(incomplete)?;
        }
    }
    output.print_change(mode, &folder, |folder| human(folder, args))
}

/// Reads the files that exist, and generates the others.
fn populate(args: &InitArgs, mode: ChangeMode) -> Result<Folder, CliError> {
    let alt_names = args.alt_names.iter().map(|text| AltName::parse(text, args.nodes.len()));
    let alt_names = alt_names.collect::<Result<Vec<_>, _>>()?;
    let mut folder = Folder::open(&args.dir, mode)?;
    let authority = authority(&mut folder)?;
    let issue = |name: &str, hosts: &[String]| {
        authority
            .issue(name, hosts, valid_for(args.days))
            .map_err(|error| CliError::new(format!("no certificate for {name}: {error}")))
    };
    let password = folder.keep(
        "admin.password",
        "the password of the super user admin, and of the web UI",
        &format!("{}\n", random_text()),
    )?;
    for (id, at) in (1..).zip(&args.nodes) {
        let file = format!("node-{id}.pem");
        let mut hosts = addresses::client_hosts(at);
        for alt_name in alt_names.iter().filter(|alt_name| alt_name.node == id) {
            if folder.dir.join(&file).exists() {
                alt_name.check_certificate(&folder.path(&file))?;
            }
            hosts.push(alt_name.host.clone());
        }
        folder.keep(&file, &format!("key and certificate of node {id}"), &issue(NODE_NAME, &hosts)?)?;
        let settings = node_settings(&folder, id, args, password.trim());
        folder.keep(&format!("node-{id}.properties"), &format!("settings of node {id}"), &settings)?;
    }
    let authority_path = folder.path("ca.pem");
    let template = |nodes: &[HostPort]| {
        let settings = [
            ("bootstrap.servers", Vec::from_iter(nodes.iter().map(HostPort::to_string)).join(",")),
            ("security.protocol", "SSL".to_owned()),
            ("ssl.ca.location", authority_path.clone()),
        ];
        ConfigMap::from(settings.map(|(name, value)| (name.to_owned(), value)))
    };
    let sasl_addresses = Vec::from_iter(args.nodes.iter().map(|node| args.sasl_address(node)));
    for (name, purpose, text) in files::of_client(
        ADMIN,
        &template(&sasl_addresses),
        Identity::Password(Mechanism::Plain, password.trim()),
    ) {
        folder.keep(&name, &purpose, &text)?;
    }
    for client in &args.clients {
        let (name, file) = (format!("client-{client}"), format!("client-{}.pem", files::stem(client)));
        folder.keep(&file, &format!("key and certificate of User:CN={client}"), &issue(client, &[])?)?;
        for (name, purpose, text) in
            files::of_client(&name, &template(&args.nodes), Identity::Certificate(&folder.path(&file)))
        {
            folder.keep(&name, &purpose, &text)?;
        }
    }
    Ok(folder)
}

fn authority(folder: &mut Folder) -> Result<CertificateAuthority, CliError> {
    let [certificate_file, key_file] = ["ca.pem", "ca.key"].map(|name| folder.path(name));
    if std::fs::exists(&certificate_file).ok() != std::fs::exists(&key_file).ok() {
        return Err(CliError::new(format!(
            "the authority needs both {certificate_file} and {key_file}: put the missing one back"
        )));
    }
    let (certificate, key) =
        CertificateAuthority::create(valid_for(AUTHORITY_DAYS)).map_err(CliError::new)?;
    let certificate = folder.keep("ca.pem", "the authority that nodes and clients trust", &certificate)?;
    let key = folder.keep("ca.key", "its key; only this command needs it", &key)?;
    CertificateAuthority::open(&certificate, &key).map_err(|error| {
        CliError::new(format!("{certificate_file} and {key_file} are no authority: {error}"))
    })
}

fn node_settings(folder: &Folder, id: usize, args: &InitArgs, password: &str) -> String {
    let nodes = &args.nodes;
    let at = &nodes[id - 1];
    let bound = |at: &HostPort| if at.is_loopback() { at.to_string() } else { format!(":{}", at.port) };
    let listeners = |format: &dyn Fn(&HostPort) -> String| {
        let sasl = format!("SASL_SSL://{}", format(&args.sasl_address(at)));
        if args.has_mutual_tls() { format!("{sasl},SSL://{}", format(at)) } else { sasl }
    };
    let mut settings = lines(&[
        ("listeners", &listeners(&bound)),
        ("advertised.listeners", &listeners(&HostPort::to_string)),
        ("ssl.keystore.type", "PEM"),
        ("ssl.keystore.location", &folder.path(&format!("node-{id}.pem"))),
        ("ssl.truststore.type", "PEM"),
        ("ssl.truststore.location", &folder.path("ca.pem")),
        ("sasl.enabled.mechanisms", "SCRAM-SHA-512,SCRAM-SHA-256,PLAIN"),
        (
            "listener.name.sasl_ssl.plain.sasl.jaas.config",
            &files::jaas_entry(Mechanism::Plain, &[(&format!("user_{ADMIN}"), password)]),
        ),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", &format!("User:{ADMIN}")),
        ("highwater.peer.tls", "required"),
        ("highwater.admin.password", password),
        ("highwater.admin.tls", "true"),
        ("highwater.schemas.tls", "true"),
        ("highwater.http.tls", "true"),
    ]);
    if args.has_mutual_tls() {
        settings += &lines(&[("listener.name.ssl.ssl.client.auth", "required")]);
    }
    if nodes.len() > 1 {
        let voters = Vec::from_iter((1..).zip(nodes).map(|(id, at)| format!("{id}@{}", peer_address(at))));
        settings += &lines(&[
            ("node.id", &id.to_string()),
            ("highwater.peer.listener", &bound(&peer_address(at))),
            ("controller.quorum.voters", &voters.join(",")),
        ]);
    }
    settings
}

fn human(folder: &Folder, args: &InitArgs) -> String {
    let mut table = table(["FILE", "STATE", "WHAT IT IS"]);
    for file in &folder.files {
        table.add_row([file.name.as_str(), if file.is_new { "new" } else { "kept" }, &file.purpose]);
    }
    let dir = args.dir.display();
    if args.dry_run.is_set() {
        return format!("{}the new files would be written to {dir}\n", text(&table));
    }
    let start = match args.nodes.len() {
        1 => format!("Start the broker:\n  highwater serve {dir}/node-1.properties"),
        _ => format!(
            "Copy ca.pem and node-N.* to {} on each node's machine, and start it:\n  highwater serve {dir}/node-N.properties --data-dir DIR",
            folder.dir.display()
        ),
    };
    let has_kept_settings = folder.files.iter().any(|file| file.name == "node-1.properties" && !file.is_new);
    let mutual_tls = if args.has_mutual_tls() && has_kept_settings {
        "The nodes keep their settings. If they have no SSL listener, follow \"Turn on mTLS\" in docs/security.md.\n"
    } else {
        ""
    };
    format!(
        "{}\n{start}\nThen add a user:\n  export HIGHWATER_COMMAND_CONFIG={dir}/{ADMIN}.properties\n  highwater user add ada --save {dir}\n{mutual_tls}",
        text(&table)
    )
}
