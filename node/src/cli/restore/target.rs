//! The requests to the active controller of a restore's target cluster.

use super::errors::describe;
use super::{RestoreArgs, with_progress};
use crate::cli::backup;
use bytes::Bytes;
use highwater_core::coordinator::schemas::{ExportedVersion, SchemaId, Subject};
use highwater_core::ids::Offset;
use highwater_core::metadata::restoration::{RestorePayload, RestoreTargetSummary};
use highwater_core::replica::Isolation;
use highwater_core::security::{Acl, AclFilter, ResourceType};
use highwater_input::position::{EndPosition, LogPosition};
use highwater_operations::client::Client;
use highwater_operations::groups::subscribers::subscribed_groups;
use highwater_operations::{CliError, access};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{RestoreRequest, RestoreResponse};
use highwater_record_commands::consume::open_transactions;
use highwater_records::reader::{ReaderOptions, RecordReader, partitions_of};
use highwater_registry_client::import::{self, Import};
use highwater_registry_client::{Deleted, Registry, RegistryError};
use highwater_tier::control::BackupOverview;
use highwater_tier::restore::command::{
    ImportMode, LogQueryError, PartitionRange, ProbeLookup, RestoreError, RestoreStore, RestoreTarget,
    StoreProbe, references_of,
};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long the command retries a request. A node with thousands of new partitions responds once it has opened them.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);

/// How long the copy of a live topic waits for its open transactions.
const TRANSACTIONS_TIMEOUT: Duration = Duration::from_secs(10);

const AWAITING_CONTROLLER: &str = "the active controller has not answered yet. If there is none, start the missing \
    voters: a new cluster needs all nodes of --initial-controllers for its first election, and later a majority";

/// The interval between polls of a condition.
pub(in crate::cli) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The cluster to which the command is connected.
pub(super) struct ConnectedCluster<'a> {
    pub(super) args: &'a RestoreArgs,
    pub(super) client: &'a Client,
}

impl ConnectedCluster<'_> {
    /// Waits until the transactions that are now open in `topic` have ended, because uploads stop before them.
    ///
    /// A restore to a time waits too. An open transaction can precede committed records from before that time, and a
    /// lookup by timestamp cannot rule that out, because timestamps need not increase.
    async fn await_open_transactions(&self, name: &str) -> Result<(), CliError> {
        let topic = self.client.topic(name).await.map_err(|error| CliError::of_topic(name, &error))?;
        let partitions = Vec::from_iter(partitions_of(&topic));
        let options = ReaderOptions { isolation: Isolation::ReadCommitted, ..ReaderOptions::default() };
        let reader = RecordReader::new(self.client.clone(), &[topic], options);
        let resolve = async || reader.resolve(&partitions, LogPosition::Earliest, EndPosition::Latest).await;
        // The caller's timeout also covers the requests.
        open_transactions::wait(resolve, Duration::MAX).await.map(drop)
    }
}

/// A [`CliError`] that a [`RestoreError`] converts into. Both types belong to other crates.
pub(super) struct CommandError(pub(super) CliError);

impl From<RestoreError> for CommandError {
    fn from(error: RestoreError) -> Self {
        Self(describe(error))
    }
}

impl RestoreTarget for ConnectedCluster<'_> {
    type Error = CommandError;

    async fn summary(&self) -> Result<RestoreTargetSummary, CommandError> {
        fetch_summary(self.client).await.map_err(CommandError)
    }

    async fn look_up_probe(&self, probe: StoreProbe) -> Result<Option<ProbeLookup>, CommandError> {
        let failure = "nothing is restored";
        let response =
            await_response(self.client, &probe.to_restore_request(), failure).await.map_err(CommandError)?;
        // An earlier release cannot decode the request.
        if response.error_code == ErrorCode::InvalidRequest {
            return Ok(None);
        }
        Ok(Some(ProbeLookup::decode(&check_response(response, failure).map_err(CommandError)?.survey)))
    }

    async fn validate(&self, payload: &RestorePayload) -> Result<(), CommandError> {
        let request = RestoreRequest { restoration: payload.encode(), validate_only: true };
        send_request(self.client, &request, "nothing is restored").await.map(drop).map_err(CommandError)
    }

    async fn commit(&self, payload: &RestorePayload) -> Result<Vec<String>, CommandError> {
        let request = RestoreRequest { restoration: payload.encode(), validate_only: false };
        let response =
            send_request(self.client, &request, "the restore is not complete, and can be run again").await;
        Ok(response.map_err(CommandError)?.notes)
    }

    async fn user_names(&self) -> Vec<String> {
        let users = highwater_operations::access::users(self.client).await;
        users.map(|users| users.keys().cloned().collect()).unwrap_or_default()
    }

    async fn backup_status(&self) -> Option<BackupOverview> {
        backup::status(self.client, &[]).await.ok()
    }

    async fn back_up(&self, topic: &str) -> bool {
        // After a timeout or an error, the restore reports the records that the upload has left out.
        let _ = tokio::time::timeout(TRANSACTIONS_TIMEOUT, self.await_open_transactions(topic)).await;
        backup::try_back_up(self.client, topic).await
    }

    async fn topic_acls(&self, name: &str) -> Result<Option<Vec<Acl>>, CommandError> {
        let probe = self.client.send_to_controller(&AclFilter::describe_all()).await;
        if probe.is_ok_and(|response| response.error_code == ErrorCode::SecurityDisabled) {
            return Ok(None);
        }
        let mut acls = access::rules(self.client).await.map_err(CommandError)?;
        acls.retain(|acl| acl.resource_type == ResourceType::Topic && acl.covers_name(name));
        Ok(Some(acls))
    }

    async fn consuming_groups(&self, name: &str) -> Result<Vec<String>, CommandError> {
        subscribed_groups(self.client, name).await.map_err(CommandError)
    }

    async fn log_ranges(&self, name: &str) -> Result<Vec<PartitionRange>, LogQueryError> {
        let status = backup::status(self.client, &[name.to_owned()]).await;
        let status = status.map_err(|_| LogQueryError::StatusUnavailable)?;
        let logs = backup::logs(self.client, &status).await;
        let ranges = logs
            .values()
            .enumerate()
            .map(|(index, log)| PartitionRange { index, offsets: Offset(log.start)..Offset(log.end) });
        let is_complete = status.topics.iter().all(|topic| topic.backup_ends.len() == logs.len());
        is_complete.then(|| ranges.collect()).ok_or(LogQueryError::LeaderUnavailable)
    }

    async fn has_schemas(&self, versions: &[ExportedVersion]) -> bool {
        import::has_schemas(&Registry::of_cluster(self.client.clone()), versions).await.unwrap_or(false)
    }

    async fn schema_guid(&self, subject: &Subject, number: i32) -> Result<Option<[u8; 16]>, RestoreError> {
        let registry = Registry::of_cluster(self.client.clone());
        let subject = subject.to_string();
        let response = registry.version(&subject, Some(number), Deleted::Included).await;
        parse_guid_response(response.map(|version| version.guid))
            .map_err(|error| RestoreError::SchemaLookupFailed { subject, reason: error.to_string() })
    }

    async fn read_only_scope(&self, versions: &[ExportedVersion]) -> Result<Option<String>, RestoreError> {
        let import = Import::new(Registry::of_cluster(self.client.clone()));
        import.read_only_scope(versions).await.map_err(|error| RestoreError::SchemaLookupFailed {
            subject: "a subject's mode".to_owned(),
            reason: error.to_string(),
        })
    }

    async fn import_schemas(&self, versions: &[ExportedVersion], mode: ImportMode) -> Vec<String> {
        let mut import = Import::new(Registry::of_cluster(self.client.clone()));
        let importing = async {
            let contents = import.additions(versions).await?;
            match mode {
                ImportMode::Preview => import.preview(&contents).await,
                ImportMode::Write => import.run(contents, &|_, _| {}).await,
            }
        };
        match importing.await {
            Ok(changes) => describe_root_failures(versions, &changes.failed),
            Err(error) => vec![error.to_string()],
        }
    }

    async fn reserve_schema_ids(&self, max_ids: &[SchemaId]) -> Result<(), RestoreError> {
        let mut import = Import::new(Registry::of_cluster(self.client.clone()));
        import.reserve_ids(max_ids).await.map_err(|error| {
            RestoreError::SchemaConflicts(vec![format!("the source's ids cannot be reserved: {error}")])
        })
    }

    fn open_store(&self, url: &str) -> Result<RestoreStore, CommandError> {
        self.args.store.for_second_store(url, self.args.to_node_config.clone()).open().map_err(CommandError)
    }
}

/// Returns a version's GUID, or `None` if the registry reports that the version does not exist.
fn parse_guid_response(
    response: Result<Option<String>, RegistryError>,
) -> Result<Option<[u8; 16]>, RegistryError> {
    match response {
        Ok(text) => {
            let guid = text.as_deref().and_then(highwater_schema::parse_guid);
            guid.map(Some).ok_or_else(|| RegistryError::MalformedResponse("it has no valid GUID".to_owned()))
        }
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Describes the `failed` subjects, without those that the import skips because they reference another failed subject.
fn describe_root_failures(versions: &[ExportedVersion], failed: &BTreeMap<String, String>) -> Vec<String> {
    let mut roots = failed.clone();
    for version in versions {
        let subject = &version.subject;
        if references_of(version)
            .iter()
            .any(|(used, _)| used != subject && failed.contains_key(&used.to_string()))
        {
            roots.remove(&subject.to_string());
        }
    }
    // Subjects that reference each other have no root.
    let listed = if roots.is_empty() { failed } else { &roots };
    listed.iter().map(|(subject, reason)| format!("{subject}: {reason}")).collect()
}

/// Fetches a summary of the target cluster's state.
pub(in crate::cli) async fn fetch_summary(client: &Client) -> Result<RestoreTargetSummary, CliError> {
    let request = RestoreRequest { restoration: Bytes::new(), validate_only: true };
    let response = send_request(client, &request, "the cluster cannot take a restore").await?;
    RestoreTargetSummary::decode(&response.survey).ok_or_else(|| {
        CliError::new("the cluster's answer cannot be read: run the command of the same release as the nodes")
    })
}

/// Retries `request` until the controller responds or the time limit expires. The request is idempotent.
pub(in crate::cli) async fn send_request(
    client: &Client,
    request: &RestoreRequest,
    failure: &str,
) -> Result<RestoreResponse, CliError> {
    check_response(await_response(client, request, failure).await?, failure)
}

async fn await_response(
    client: &Client,
    request: &RestoreRequest,
    failure: &str,
) -> Result<RestoreResponse, CliError> {
    let started_at = Instant::now();
    let attempts = async {
        loop {
            match client.retry(|| async { client.any().await?.restore(request).await }).await {
                Err(error) if error.is_retriable() && started_at.elapsed() < RESPONSE_TIMEOUT => {}
                outcome => return outcome,
            }
        }
    };
    let response = with_progress(|| AWAITING_CONTROLLER.to_owned(), attempts).await;
    response.map_err(|error| CliError::call(failure, &error))
}

fn check_response(response: RestoreResponse, failure: &str) -> Result<RestoreResponse, CliError> {
    if response.error_code.is_error() {
        // The controller's messages have their own advice.
        let reason = response.error_message.unwrap_or_default();
        return Err(CliError::new(format!("{failure}: {reason} ({})", response.error_code.name())));
    }
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_lookup_does_not_count_as_an_absent_version() {
        let refused = |status| Err(RegistryError::Refused { status, code: 0, message: String::new() });
        assert_eq!(parse_guid_response(refused(404)).unwrap(), None);
        for response in [refused(403), refused(500), Ok(None)] {
            assert!(parse_guid_response(response).is_err());
        }
    }
}
