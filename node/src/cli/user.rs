//! `highwater user`: the users of SCRAM.

use super::secure::files::{self, Folder, Identity};
use clap::{Args, Subcommand};
use highwater_broker::config::text::decode;
use highwater_client::{Dial, Login, random_text};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{note, table, text};
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::scram::{Hash, ITERATIONS};
use highwater_operations::CliError;
use highwater_operations::access::{User, users};
use highwater_operations::change::{ChangeMode, after_applying};
use highwater_operations::client::Client;
use highwater_operations::permissions;
use highwater_protocol::messages::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use serde::Serialize;
use std::io::{IsTerminal, Read};
use std::path::PathBuf;

const PASSWORD_BYTES_MAX: u64 = 4096;
const REPEAT: &str = "repeat the command with --replace";
const PLAIN_ADVICE: &str = "to change or remove a PLAIN password, edit sasl.jaas.config on every node; \
                            the admin of `highwater secure init` also has it in highwater.admin.password";

/// What to do with users.
#[derive(Debug, Subcommand)]
pub(super) enum UserCommand {
    /// Add a user with a password for SCRAM-SHA-256 and SCRAM-SHA-512
    #[command(alias = "create")]
    Add(AddArgs),
    /// List the users that have a SCRAM password
    #[command(alias = "ls", after_help = "Examples:\n  highwater user list --json")]
    List(ConnectArgs),
    /// Remove a user's SCRAM passwords, and end its connections and delegation tokens. The user's ACLs stay
    #[command(aliases = ["delete", "rm"])]
    Remove(RemoveArgs),
}

/// Flags of `highwater user add`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater user add ada
      generates a password, and prints it once
  highwater user add ada --save highwater-secure
      saves the password in ada.properties and ada.librdkafka.conf in that directory, instead of printing it
  highwater user add ada --replace --password-stdin < password.txt")]
pub(super) struct AddArgs {
    /// The user's name
    name: String,
    /// Read the password from standard input instead of generating a password
    #[arg(long)]
    password_stdin: bool,
    /// Write client settings files for the user into this directory. The files contain the password
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
    /// If the user already exists, replace the password, which ends the user's connections and delegation tokens. With
    /// --save, also overwrite the user's client settings files
    #[arg(long)]
    replace: bool,
    /// The number of hash iterations for the password, from 4096 to 16384
    #[arg(long, value_name = "N", default_value_t = *ITERATIONS.start(), value_parser = clap::value_parser!(u32).range(4096..=16384))]
    iterations: u32,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Flags of `highwater user remove`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  highwater user remove ada")]
pub(super) struct RemoveArgs {
    /// The user's name
    name: String,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Runs the subcommand.
pub(super) fn run(command: &UserCommand, output: Output) -> Result<(), CliError> {
    match command {
        UserCommand::Add(args) => add(args, output),
        UserCommand::List(connect) => list(connect, output),
        UserCommand::Remove(args) => remove(args, output),
    }
}

/// Strips the principal prefix `User:`, if present.
fn strip_principal_prefix(name: &str) -> &str {
    name.strip_prefix("User:").unwrap_or(name)
}

/// Whether this command logs in as `user` with PLAIN. Brokers do not list their PLAIN users, so this is the only
/// way to learn that `user` has such a password.
fn is_own_plain_login(connect: &ConnectArgs, user: &str) -> Result<bool, CliError> {
    Ok(matches!(connect.dial()?.login(), Some(Login::Plain(name, _)) if name == user))
}

/// Orders `hashes` so that the mechanism of this command's own login comes last. A user who changes that credential
/// loses the connection.
fn with_own_login_last(connect: &ConnectArgs, mut hashes: Vec<Hash>) -> Result<Vec<Hash>, CliError> {
    if let Some(Login::Scram(own, ..)) = connect.dial()?.login() {
        hashes.sort_by_key(|hash| hash == own);
    }
    Ok(hashes)
}

fn warn_about_plain_password(connect: &ConnectArgs, user: &str) -> Result<(), CliError> {
    if is_own_plain_login(connect, user)? {
        note(format!("warning: the PLAIN password of {user} stays valid\n  {PLAIN_ADVICE}"));
    }
    Ok(())
}

/// Fails if `user` already has a SCRAM password and `--replace` is not set.
///
/// This command cannot replace a PLAIN password. If the command logs in as `user` with PLAIN, it warns that
/// this password stays valid, or fails if `--replace` is set and there is no SCRAM password to replace.
async fn check_existing_password(args: &AddArgs, cluster: &Client, user: &str) -> Result<(), CliError> {
    if args.replace && !is_own_plain_login(&args.connect, user)? {
        return Ok(());
    }
    let has_scram_password = users(cluster).await?.contains_key(user);
    if has_scram_password && !args.replace {
        return Err(CliError::new(format!("user {user} exists\n  --replace gives it a new password")));
    }
    if args.replace && !has_scram_password {
        return Err(CliError::new(format!(
            "user {user} has a PLAIN password, which this command cannot replace\n  {PLAIN_ADVICE}\n  \
             to add a SCRAM password as well, omit --replace and --save"
        )));
    }
    warn_about_plain_password(&args.connect, user)
}

/// Sends one credential change. Kafka accepts only one per user and request.
async fn alter(
    cluster: &Client,
    what: &str,
    request: AlterUserScramCredentialsRequest,
) -> Result<(), CliError> {
    let response =
        cluster.send_to_controller(&request).await.map_err(|error| CliError::call(what, &error))?;
    response
        .results
        .into_iter()
        .try_for_each(|result| CliError::unless_ok(what, result.error_code, result.error_message))
}

fn read_password() -> Result<String, CliError> {
    let invalid = |reason: &str| CliError::usage(format!("--password-stdin: {reason}"));
    if std::io::stdin().is_terminal() {
        return Err(invalid("a terminal would show the password: pass it by a pipe or from a file"));
    }
    let mut bytes = Vec::new();
    std::io::stdin()
        .take(PASSWORD_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| invalid(&error.to_string()))?;
    let text = decode(&bytes).map_err(|error| invalid(&error.to_string()))?;
    match text.trim_end_matches(['\r', '\n']) {
        password
            if !password.is_empty()
                && !password.contains(char::is_control)
                && bytes.len() as u64 <= PASSWORD_BYTES_MAX =>
        {
            Ok(password.to_owned())
        }
        _ => Err(invalid(&format!("a password is one line of 1 to {PASSWORD_BYTES_MAX} bytes"))),
    }
}

#[derive(Serialize)]
struct Added<'a> {
    user: &'a str,
    /// Present only if the password was generated and not saved to a file.
    password: Option<&'a str>,
    files: Vec<String>,
}

fn add(args: &AddArgs, output: Output) -> Result<(), CliError> {
    let user = strip_principal_prefix(&args.name);
    let password = &match args.password_stdin {
        true => read_password()?,
        false => random_text(),
    };
    let mode = args.dry_run.mode();
    let open_folder = |mode| args.save.as_deref().map(|dir| Folder::open(dir, mode)).transpose();
    let folder = open_folder(ChangeMode::DryRun)?;
    let texts = files::of_client(
        user,
        args.connect.settings()?,
        Identity::Password(Mechanism::Scram(Hash::Sha512), password),
    );
    let files =
        Vec::from_iter(folder.iter().flat_map(|folder| texts.iter().map(|(name, ..)| folder.path(name))));
    if let Some(file) = files.iter().find(|file| !args.replace && std::fs::exists(file).unwrap_or(false)) {
        return Err(CliError::new(format!(
            "{file} exists\n  --replace gives the user a new password, and writes the file again"
        )));
    }
    args.connect.run(|cluster| async move {
        check_existing_password(args, &cluster, user).await?;
        if mode.is_dry_run() {
            return permissions::check_alter_cluster(&cluster).await;
        }
        open_folder(mode)?;
        set_password(args, &cluster, user, password).await
    })?;
    if mode.is_dry_run() {
        let writes = String::from_iter(files.iter().map(|file| format!("would write {file}\n")));
        let added = Added { user, password: None, files };
        return output.print_change(mode, &added, |_| format!("would add user {user}\n{writes}"));
    }
    if let Some(folder) = &folder {
        let written = texts.iter().try_for_each(|(name, _, text)| folder.write(name, text));
        written.map_err(|error| after_applying(error, [format!("the new password of {user}; {REPEAT}")]))?;
    }
    let password = (!args.password_stdin && folder.is_none()).then_some(password.as_str());
    output.print_change(mode, &Added { user, password, files }, |added| match password {
        Some(password) => format!("added user {user} with the password {password}\nit is not shown again"),
        None => format!(
            "added user {user}\n{}",
            String::from_iter(added.files.iter().map(|file| format!("wrote {file}\n")))
        ),
    })
}

async fn set_password(args: &AddArgs, cluster: &Client, user: &str, password: &str) -> Result<(), CliError> {
    let iterations = args.iterations;
    let mut applied = Vec::new();
    for hash in with_own_login_last(&args.connect, Hash::ALL.into())? {
        let salt = random_text();
        let salted_password = hash.salted_password(password.as_bytes(), salt.as_bytes(), iterations).into();
        let upsertion = ScramCredentialUpsertion {
            name: user.to_owned(),
            mechanism: hash as i8,
            iterations: iterations.cast_signed(),
            salt: salt.into(),
            salted_password,
        };
        let request = AlterUserScramCredentialsRequest { upsertions: vec![upsertion], deletions: Vec::new() };
        let altered = alter(cluster, &format!("user {user} cannot be added"), request).await;
        altered.map_err(|error| after_applying(error, &applied))?;
        applied.push(format!("the password for {}; {REPEAT}", Mechanism::Scram(hash).name()));
    }
    Ok(())
}

fn list(connect: &ConnectArgs, output: Output) -> Result<(), CliError> {
    let users = Vec::from_iter(
        connect.run(|cluster| async move { users(&cluster).await })?.into_iter().map(User::of),
    );
    output.print(&serde_json::json!({ "users": users }), |_| {
        let mut table = table(["USER", "MECHANISMS"]);
        table.add_rows(users.iter().map(|of| [of.user.clone(), of.mechanisms.join(", ")]));
        if users.is_empty() {
            "no users of SCRAM; those of PLAIN are in the brokers' settings".to_owned()
        } else {
            text(&table)
        }
    })
}

fn remove(args: &RemoveArgs, output: Output) -> Result<(), CliError> {
    let user = strip_principal_prefix(&args.name);
    let mode = args.dry_run.mode();
    let removed = args.connect.run(|cluster| async move {
        let found = users(&cluster).await?.remove_entry(user);
        let found = found.ok_or_else(|| {
            CliError::not_found(format!(
                "there is no user {user} with a SCRAM password; `highwater user list` lists those users\n  {PLAIN_ADVICE}"
            ))
        })?;
        if mode.is_dry_run() {
            return permissions::check_alter_cluster(&cluster).await.map(|()| User::of(found));
        }
        let mut applied = Vec::new();
        for hash in with_own_login_last(&args.connect, found.1.clone())? {
            let deletions = vec![ScramCredentialDeletion { name: user.to_owned(), mechanism: hash as i8 }];
            alter(
                &cluster,
                &format!("user {user} cannot be removed"),
                AlterUserScramCredentialsRequest { deletions, upsertions: Vec::new() },
            )
            .await
            .map_err(|error| after_applying(error, &applied))?;
            applied.push(format!("the removal of the password for {}", Mechanism::Scram(hash).name()));
        }
        Ok(User::of(found))
    })?;
    warn_about_plain_password(&args.connect, user)?;
    let verb = mode.wording("removed", "would remove");
    let advice = format!("`highwater acl remove --user {user}` revokes its permissions");
    output.print_change(mode, &removed, |_| format!("{verb} user {user}\nits rules stay: {advice}"))
}
