//! `highwater txn abort`

use clap::Args;
use highwater_client::ClientError;
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, after_applying};
use highwater_operations::client::Client;
use highwater_operations::offsets::Scope;
use highwater_operations::permissions;
use highwater_operations::transactions::open::{self, OpenTransaction};
use highwater_operations::transactions::{Transaction, describe, refused, send_to_coordinator};
use highwater_protocol::messages::{
    EndTxnRequest, InitProducerIdRequest, WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use serde::Serialize;

/// Flags of `highwater txn abort`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater txn abort billing-1
      aborts the open transaction of billing-1; the producer fails with PRODUCER_FENCED and must restart
  highwater txn abort --hanging orders:0
      aborts the hanging transactions in partition 0 of orders")]
pub(in crate::cli) struct AbortArgs {
    /// The transactional id
    #[arg(value_name = "ID", required_unless_present = "hanging")]
    id: Option<String>,
    /// Abort the hanging transactions in this topic, or in the listed partitions. A transaction is hanging if it is
    /// open in a partition but no transaction coordinator knows about it
    #[arg(long, value_name = "TOPIC[:N,N]", conflicts_with = "id", value_parser = Scope::parse)]
    hanging: Option<Scope>,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Default, Serialize)]
struct Aborted {
    aborted: Vec<String>,
    hanging: Vec<OpenTransaction>,
}

/// Aborts one transaction by its coordinator, or hanging ones by their partitions.
pub(super) fn run(args: &AbortArgs, output: Output) -> Result<(), CliError> {
    let mode = args.dry_run.mode();
    let done = args.connect.run(|cluster| async move {
        let mut done = Aborted::default();
        if let Some(id) = &args.id {
            abort(&cluster, id, mode).await?;
            done.aborted.push(id.clone());
        }
        if let Some(scope) = &args.hanging {
            done.hanging = abort_hanging(&cluster, scope, mode).await?;
        }
        Ok(done)
    })?;
    output.print_change(mode, &done, |done| {
        let verb = mode.wording("is", "would be");
        let named = done
            .aborted
            .iter()
            .map(|id| format!("transaction {id} {verb} aborted, and its producer {verb} fenced\n"));
        let hanging = |open_txn: &OpenTransaction| {
            format!(
                "the transaction at offset {} of {} {verb} aborted\n",
                open_txn.first_offset, open_txn.topic_partition
            )
        };
        named.chain(done.hanging.iter().map(hanging)).collect()
    })
}

async fn abort(cluster: &Client, id: &str, mode: ChangeMode) -> Result<(), CliError> {
    let Transaction { state, producer_id, producer_epoch, timeout_ms, .. } = describe(cluster, id).await?;
    if state != "Ongoing" {
        return Err(CliError::new(format!(
            "transaction {id} is {state}: only one that is Ongoing can be aborted"
        )));
    }
    if mode.is_dry_run() {
        return Ok(());
    }
    // Use the producer's id and epoch, so that the abort fails if the producer commits first.
    let end =
        EndTxnRequest { transactional_id: id.to_owned(), producer_id, producer_epoch, committed: false };
    let ended =
        send_to_coordinator(cluster, id, &end, |response, _| refused(response.error_code).map(|()| response))
            .await;
    let ended = ended.map_err(|error| CliError::call(format!("transaction {id} was not aborted"), &error))?;
    let fence = InitProducerIdRequest {
        transactional_id: Some(id.to_owned()),
        transaction_timeout_ms: timeout_ms,
        producer_id: ended.producer_id,
        producer_epoch: ended.producer_epoch,
    };
    let fenced = send_to_coordinator(cluster, id, &fence, |response, _| refused(response.error_code)).await;
    fenced.map_err(|error| {
        CliError::call(
            format!("transaction {id} is aborted, but some partitions may still lack its marker"),
            &error,
        )
    })
}

async fn abort_hanging(
    cluster: &Client,
    scope: &Scope,
    mode: ChangeMode,
) -> Result<Vec<OpenTransaction>, CliError> {
    let mut topic_partitions = super::list_partitions(cluster, Some(&[&scope.topic])).await?;
    topic_partitions.retain(|topic_partition| {
        scope.partitions.is_empty() || scope.partitions.contains(&topic_partition.partition.0)
    });
    let hanging = open::hanging(cluster, &topic_partitions).await?;
    if hanging.is_empty() {
        return Err(CliError::new("no transaction hangs there\n  `highwater txn list` shows the open ones"));
    }
    if mode.is_dry_run() {
        return permissions::check_alter_cluster(cluster).await.map(|()| hanging);
    }
    for (index, open_txn) in hanging.iter().enumerate() {
        write_marker(cluster, open_txn).await.map_err(|error| {
            let error =
                CliError::call(format!("{} has not confirmed the abort", open_txn.topic_partition), &error);
            let describe = |open_txn: &OpenTransaction| {
                format!("the abort at offset {} of {}", open_txn.first_offset, open_txn.topic_partition)
            };
            after_applying(error, hanging[..index].iter().map(describe))
        })?;
    }
    Ok(hanging)
}

/// Never retries, because a second marker could abort the producer's next transaction.
async fn write_marker(cluster: &Client, open_txn: &OpenTransaction) -> Result<(), ClientError> {
    let marker = WritableTxnMarker {
        producer_id: open_txn.producer_id,
        producer_epoch: i16::try_from(open_txn.producer_epoch).unwrap_or(i16::MAX),
        transaction_result: false,
        coordinator_epoch: open_txn.coordinator_epoch.max(0),
        topics: vec![WritableTxnMarkerTopic {
            name: open_txn.topic_partition.topic.clone(),
            partition_indexes: vec![open_txn.topic_partition.partition.0],
        }],
        ..Default::default()
    };
    let (leader, _) =
        cluster.leader(&open_txn.topic_partition.topic, open_txn.topic_partition.partition).await?;
    let response = cluster.send_to(leader, &WriteTxnMarkersRequest { markers: vec![marker] }).await?;
    let topics = response.markers.iter().flat_map(|marker| &marker.topics);
    topics.flat_map(|topic| &topic.partitions).try_for_each(|partition| refused(partition.error_code))
}
