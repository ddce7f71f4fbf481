//! Sends the stale, repeated and invalid requests that real clients send after a pause, a restart or a lost
//! response. Each request must fail with its own error code, and must change nothing.
//!
//! The audit runs in a healthy cluster without other clients, so each response is known in advance. Each check
//! has its own topic and groups. An attempt at a check that a leader election interrupts is repeated.

mod auditor;
mod dead_letters;
mod groups;
mod partitions;
mod share_member;
mod sharing;
mod transactions;

use crate::whole::client::SimClient;
use auditor::{AuditError, AuditResult, Auditor};
use std::pin::Pin;

const ATTEMPTS_MAX: usize = 5;

/// The optional features that the run's nodes are configured for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AuditedFeatures {
    pub(crate) has_transactions: bool,
    pub(crate) has_share_groups: bool,
}

type CheckFn = for<'a> fn(&'a mut Auditor) -> Pin<Box<dyn Future<Output = AuditResult> + Send + 'a>>;

/// A check, and the code of the oracle that it belongs to.
type Check = (&'static str, CheckFn);

const BASIC_CHECKS: [Check; 6] = [
    ("O29", |auditor| Box::pin(partitions::check_stale_producer_epoch(auditor))),
    ("O13", |auditor| Box::pin(partitions::check_deletion_beyond_the_end(auditor))),
    ("O16", |auditor| Box::pin(partitions::check_repeated_fetch(auditor))),
    ("O22", |auditor| Box::pin(groups::check_replaced_classic_member(auditor))),
    ("O22", |auditor| Box::pin(groups::check_replaced_consumer(auditor))),
    ("O55", |auditor| Box::pin(groups::check_invalid_commits(auditor))),
];

const TRANSACTION_CHECKS: [Check; 2] = [
    ("O29", |auditor| Box::pin(transactions::check_write_after_commit(auditor))),
    ("O22", |auditor| Box::pin(transactions::check_stale_offset_commits(auditor))),
];

const SHARE_CHECKS: [Check; 5] = [
    ("O55", |auditor| Box::pin(sharing::check_stale_member_epoch(auditor))),
    ("O32", |auditor| Box::pin(sharing::check_invalid_acknowledgements(auditor))),
    ("O33", |auditor| Box::pin(sharing::check_retries_and_pause(auditor))),
    ("O33", |auditor| Box::pin(sharing::check_throttled_fetch(auditor))),
    ("O35", |auditor| Box::pin(dead_letters::check_repeated_failures(auditor))),
];

/// Runs all checks that `features` allow. Reports L8 if every attempt at a check is interrupted.
pub(crate) async fn audit(client: SimClient, features: AuditedFeatures) {
    let mut checks = BASIC_CHECKS.to_vec();
    if features.has_transactions {
        checks.extend(TRANSACTION_CHECKS);
    }
    if features.has_share_groups {
        checks.extend(SHARE_CHECKS);
    }
    let mut auditor = Auditor::new(client);
    for check in checks {
        if let Err((oracle, description)) = run_check(&mut auditor, check).await {
            return auditor.client.world.history().report_violation(oracle, description);
        }
    }
}

async fn run_check(auditor: &mut Auditor, (oracle, check): Check) -> Result<(), (&'static str, String)> {
    let mut interruptions = Vec::new();
    while interruptions.len() < ATTEMPTS_MAX {
        let elections = auditor.election_counts();
        auditor.start_attempt();
        let result = check(auditor).await;
        let has_same_leaders = auditor.election_counts() == elections;
        auditor.client.record(format_args!("{}: {result:?}", auditor.name));
        auditor.delete_topics().await;
        match result {
            Ok(()) => return Ok(()),
            Err(AuditError::Mismatch(description)) if has_same_leaders => return Err((oracle, description)),
            Err(error) => interruptions.push(error),
        }
        auditor.client.sleep_between(500, 500).await;
    }
    Err(("L8", format!("every attempt at a check of stale requests fails: {interruptions:?}")))
}
