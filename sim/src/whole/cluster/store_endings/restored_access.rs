//! Restores topics whose ACLs have changed since the backup. Each topic must receive exactly the ACLs that the manual
//! specifies (O75), and the command must refuse to widen access or to guess why a denial was removed (O87).

use super::commands::topic_params;
use super::{LEDGER, StoreRun};
use crate::shared::tier::BucketObjects;
use crate::whole::store::SimBucket;
use crate::whole::workload::acl_clients;
use crate::whole::workload::tiers::{Ledger, RestoreJob};
use highwater_core::security::{Acl, AclFilter, Operation, PatternType, Permission, Resource, ResourceType};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_protocol::{ErrorCode, messages as wire};
use highwater_tier::history::RestoreReceipt;
use highwater_tier::restore::RemovedDenials;
use highwater_tier::restore::command::{ReceiptDifference, RestoreError, RestoreParams};

/// A topic that is deleted after some of its ACLs.
const DELETED: &str = "deleted";

/// Returns the ACL that allows `user` to read `topic`.
pub(super) fn allow(topic: &str, user: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: topic.to_owned(),
        principal: format!("User:{user}"),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    }
}

/// Returns the ACL that forbids `user` to read `topic`.
pub(super) fn deny(topic: &str, user: &str) -> Acl {
    Acl { permission: Permission::Deny, ..allow(topic, user) }
}

impl StoreRun<'_> {
    pub(super) async fn restore_protected_topics(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket("sim://protected", BucketObjects::new());
        let mut side = self.start_protected_node(&bucket).await?;
        let mut run = side.run_with_full_support();
        let ledger = run.create_ledger(LEDGER, &[], 5).await?;
        run.create_acls(&[allow(LEDGER, "ada")]).await?;
        let fork_time = run.expect_backup(&ledger).await?.name.time;
        run.create_acls(&[deny(LEDGER, "eve")]).await?;
        run.refuse_wider_grant(&ledger).await?;
        run.restore_after_teardown().await?;
        let private = run.create_ledger("private", &[], 2).await?;
        run.expect_backup(&private).await?;
        run.kill_and_drain().await;
        self.copy_into_open_cluster(&bucket, &private).await?;

        let mut side = self.start_protected_node(&bucket).await?;
        side.run_with_full_support().restore_from_other_branch(&ledger, fork_time).await?;
        self.cluster.world.history().totals.store.restored_clusters += 1;
        Some(())
    }

    pub(super) async fn create_acls(&mut self, acls: &[Acl]) -> Option<()> {
        self.send(wire::CreateAclsRequest { creations: acls.iter().map(Acl::to_creation).collect() })
            .await
            .map(drop)
    }

    pub(super) async fn delete_acls(&mut self, acls: &[Acl]) -> Option<()> {
        self.send(wire::DeleteAclsRequest { filters: acls.iter().map(AclFilter::delete_exactly).collect() })
            .await
            .map(drop)
    }

    /// Checks that exactly the `expected` ACLs apply to `topic` (O75).
    pub(super) fn expect_acls(&self, topic: &str, expected: &[Acl]) -> Option<()> {
        let image = self.cluster.newest_image()?;
        let actual = SortedSet::from_iter(image.security().acls.for_resource(Resource::topic(topic)));
        self.expect_equal(&format!("the ACLs of {topic}"), &actual, &SortedSet::from_iter(expected))
    }

    /// Restores a topic from the cluster's own store, and checks its records and ACLs.
    async fn expect_protected_copy(
        &mut self,
        ledger: &Ledger,
        params: RestoreParams,
        acls: &[Acl],
    ) -> Option<()> {
        let name = params.new_name.clone().expect("the copy has a name");
        let params = RestoreParams { download_all: self.rng.happens(500), ..params };
        self.expect_restore(&RestoreJob::new(&self.bucket(), params)).await?;
        self.expect_copy(ledger, &name, ledger.end).await?;
        self.expect_acls(&name, acls)
    }

    /// A prefixed grant that covers only the new name must prevent the restore, until a denial cancels it.
    async fn refuse_wider_grant(&mut self, ledger: &Ledger) -> Option<()> {
        const NAME: &str = "public-copy";
        let wider = Acl { pattern: PatternType::Prefixed, ..allow("public-", "bob") };
        self.create_acls(std::slice::from_ref(&wider)).await?;
        let params = topic_params(LEDGER, NAME);
        self.expect_rejection(&self.bucket(), params.clone(), ErrorCode::PolicyViolation).await?;
        self.create_acls(&[deny(NAME, "bob")]).await?;
        let acls = [wider, deny(NAME, "bob"), allow(NAME, "ada"), deny(NAME, "eve")];
        self.expect_protected_copy(ledger, params, &acls).await
    }

    /// Removes two denials, deletes their topic, revokes a grant, and adds another one. Neither grant may reach a
    /// copy. The operator must decide on the denials, because one of them overrides a remaining grant.
    async fn restore_after_teardown(&mut self) -> Option<()> {
        let denials = [deny(DELETED, "ada"), deny(DELETED, "eve")];
        self.create_acls(&denials).await?;
        self.create_acls(&[allow(DELETED, "ada"), allow(DELETED, "bob")]).await?;
        let mut ledger = self.create_ledger(DELETED, &[], 3).await?;
        self.expect_backup(&ledger).await?;
        self.delete_acls(&denials).await?;
        for _ in 0..self.rng.within(1, 2) {
            self.write(&mut ledger, 2).await?;
            self.expect_backup(&ledger).await?;
        }
        self.delete_topic(&ledger.topic).await?;
        self.delete_acls(&[allow(DELETED, "bob")]).await?;
        self.create_acls(&[allow(DELETED, "newcomer")]).await?;

        let refusal = RestoreError::UndecidedDenials(vec![deny(DELETED, "ada")]);
        self.expect_refusal(&self.bucket(), topic_params(DELETED, "undecided"), &|error| *error == refusal)
            .await?;
        let params =
            |name, decision| RestoreParams { removed_denials: Some(decision), ..topic_params(DELETED, name) };
        self.expect_protected_copy(&ledger, params("open", RemovedDenials::Omit), &[allow("open", "ada")])
            .await?;
        let acls = [allow("closed", "ada"), deny("closed", "ada"), deny("closed", "eve")];
        self.expect_protected_copy(&ledger, params("closed", RemovedDenials::Restore), &acls).await
    }

    /// Copies topics into a cluster that opens topics without ACLs to everyone. `private` has no ACLs, so it requires
    /// `--allow-weaker-settings`. The deleted topic still requires a decision on its denials.
    async fn copy_into_open_cluster(&mut self, source: &SimBucket, private: &Ledger) -> Option<()> {
        let bucket = self.create_bucket("sim://open", BucketObjects::new());
        let spec = self.small_cluster(1, &bucket).with(&acl_clients::CONFIG[..2]);
        let mut side =
            self.start_side_cluster(&spec.with(&[(acl_clients::ALLOW_UNPROTECTED, "true")])).await?;
        let mut run = side.run_with_full_support();
        run.await_write_permission().await?;
        let params = |name: &str| RestoreParams { is_read_only: true, ..topic_params(name, name) };
        let refusal = RestoreError::UndecidedDenials(vec![deny(DELETED, "ada")]);
        run.expect_refusal(source, params(DELETED), &|error| *error == refusal).await?;
        let name = private.topic.name.as_str();
        run.expect_rejection(source, params(name), ErrorCode::PolicyViolation).await?;
        let accepting = RestoreParams { allow_weaker_settings: true, ..params(name) };
        run.expect_restore(&RestoreJob::new(source, accepting)).await?;
        run.expect_copy(private, name, private.end).await.map(drop)
    }

    /// Restores the cluster to `fork_time`, before the ledger had a denial. A copy from the abandoned branch must
    /// still receive that denial.
    async fn restore_from_other_branch(&mut self, ledger: &Ledger, fork_time: Timestamp) -> Option<()> {
        const NAME: &str = "abandoned";
        let bucket = self.bucket();
        let cluster_params = RestoreParams { at: Some(fork_time), force: true, ..RestoreParams::default() };
        let is_revocation = |error: &RestoreError| matches!(error, RestoreError::RevokedAccess { .. });
        self.expect_refusal(&bucket, cluster_params.clone(), &is_revocation).await?;
        let cluster_params = RestoreParams { allow_weaker_settings: true, ..cluster_params };
        let plan = self.expect_restore(&RestoreJob::new(&bucket, cluster_params.clone())).await?.plan;
        self.expect_acls(LEDGER, &[allow(LEDGER, "ada")])?;
        let missing = plan.acl_changes.missing_denials;
        self.check(
            "O75",
            missing.contains(&deny(LEDGER, "eve")),
            format_args!("only {missing:?} are reported"),
        )?;
        self.await_write_permission().await?;
        self.expect_backup(ledger).await?;

        let params = RestoreParams { at: Some(fork_time), branch: Some(0), ..topic_params(LEDGER, NAME) };
        self.expect_protected_copy(ledger, params.clone(), &[allow(NAME, "ada"), deny(NAME, "eve")]).await?;
        let refusal = RestoreError::TopicRestoredDifferently(ReceiptDifference::Branch(0));
        self.expect_refusal(&bucket, RestoreParams { branch: Some(1), ..params }, &|error| *error == refusal)
            .await?;

        // Repeating the cluster's restore would not bring the deleted topic back, so it must not report success.
        self.delete_topic(&ledger.topic).await?;
        self.expect_refusal(&bucket, cluster_params, &|error| {
            matches!(error, RestoreError::OwnBackups { .. })
        })
        .await?;
        self.infer_branches(fork_time).await
    }

    /// Deletes the receipt of the cluster's restore from a copy of the store. The cluster's backups must form their own
    /// branch, unless the previous cluster's backups end at `fork_time`.
    async fn infer_branches(&mut self, fork_time: Timestamp) -> Option<()> {
        let bucket = self.create_bucket("sim://without-receipt", self.bucket().objects());
        bucket.destroy(&RestoreReceipt::name(1));
        let params = RestoreParams { branch: Some(0), ..RestoreParams::default() };
        let others = self.dry_run(&bucket, params.clone()).await?.selection.other_branches;
        self.expect_equal("the other branches", &others, &vec![1])?;
        for name in bucket.backup_names().iter().filter(|name| name.generation == 0 && name.time > fork_time)
        {
            bucket.destroy(&name.to_string());
        }
        let selected = self.dry_run(&bucket, params).await?.selection.selected.backup.name;
        self.expect_equal("the newest backup of the branch", &Some(selected), &bucket.backup_names().pop())
    }
}
