//! Advice on the consequences of an unclean election beyond lost records, and on the commands to run next.

use super::partitions::ids;
use highwater_core::coordinator::internal_topics::{
    OFFSETS_TOPIC, SCHEMAS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC,
};
use highwater_core::coordinator::schemas::IDS_PER_LOSS;

/// What the loss of an internal topic's records means, and what to do after the election.
pub(super) fn consequence(topic: &str) -> Option<String> {
    let consequence = match topic {
        SCHEMAS_TOPIC => format!(
            "records whose schemas are lost cannot be decoded. Their ids get no second meaning: new schemas get ids \
             above {IDS_PER_LOSS}. Right after the election, before producers register schemas again, import the \
             newest file of `highwater schema export` with `highwater schema import --from FILE`"
        ),
        OFFSETS_TOPIC => "groups whose committed offsets are lost begin where auto.offset.reset says. After the election, \
             set their offsets with `highwater group reset-offsets` before their consumers start"
            .to_owned(),
        TRANSACTIONS_TOPIC => "transactions that were open may never end, and hold up read_committed consumers. After \
             the election, restart transactional producers; `highwater txn list` shows what hangs, and `highwater txn abort` \
             ends it"
            .to_owned(),
        SHARE_STATE_TOPIC => "share groups whose state is lost begin where share.auto.offset.reset says, and may skip or \
             repeat records. After the election, set their offsets with `highwater group reset-offsets`"
            .to_owned(),
        _ => return None,
    };
    Some(format!("{topic}: {consequence}"))
}

/// Explains how to recover partitions that have no running replica. `factor` replicas fit on the running brokers.
pub(super) fn recovery_advice(topic: &str, partitions: &[i32], factor: usize) -> String {
    let named: String = partitions.iter().map(|index| format!(" --partition {index}")).collect();
    let scope = format!("{topic}:{}", ids(partitions));
    format!(
        "no replica of {scope} runs. Start one of their nodes, also with an empty disk. If they are gone for good, \
         `highwater cluster reassign {topic}{named} --replication-factor {factor} --no-wait` makes empty replicas on other \
         nodes, and `highwater cluster elect {scope} --unclean --execute` then gives up all records"
    )
}
