//! An operator changes the store settings of a running cluster. The controller must reject each change that
//! would make tiered records unreadable, and accept a move to a complete copy of the store (O88).

use super::commands::audited_backup;
use super::steps::ALL_BROKERS;
use super::{LEDGER, StoreRun, TIERED};
use crate::shared::tier::{BucketObjects, StoreOutage};
use crate::whole::store::{STORE_URL, SimBucket};
use crate::whole::workload::tiers::Ledger;
use highwater_core::coordinator::internal_topics::OFFSETS_TOPIC;
use highwater_core::metadata::Record;
use highwater_core::metadata::resource_type::{BROKER, TOPIC};
use highwater_tier::ownership::marker_name;
use highwater_tier::probe::PROBE_OBJECT;
use highwater_tier::relocation::NOTICE_OBJECT;

/// A resource, and settings for it.
type Change = ((i8, &'static str), &'static [(&'static str, &'static str)]);

/// The changes that conflict with a tiered ledger.
const CONFLICTS: [Change; 10] = [
    (ALL_BROKERS, &[(STORE_URL, ""), ("highwater.tiering.backup", "false")]),
    (ALL_BROKERS, &[(STORE_URL, "sim://no-such-bucket")]),
    (ALL_BROKERS, &[("log.cleanup.policy", "compact")]),
    ((BROKER, "1"), &[(STORE_URL, "sim://moved")]),
    ((TOPIC, LEDGER), &[("cleanup.policy", "compact")]),
    ((TOPIC, LEDGER), &[("remote.storage.enable", "false")]),
    ((TOPIC, LEDGER), &[("remote.log.copy.disable", "true")]),
    ((TOPIC, LEDGER), &[("local.retention.bytes", "5000"), ("retention.bytes", "1000")]),
    ((TOPIC, LEDGER), &[("local.retention.ms", "1000"), ("remote.copy.lag.ms", "2000")]),
    ((TOPIC, OFFSETS_TOPIC), &[("remote.storage.enable", "true")]),
];

/// The made-up key that the operator sets for the simulated store.
const NEW_KEY: &str = "simulated-secret-key";

impl StoreRun<'_> {
    pub(super) async fn move_store(&mut self) -> Option<()> {
        self.kill_all();
        let foreign_marker = self.bucket().objects().remove(&marker_name(0))?;
        let bucket = self.create_bucket("sim://moved", BucketObjects::new());
        let nodes = *self.rng.pick(&[1, 3]);
        let spec = self.small_cluster(nodes, &bucket);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        let mut ledger = run.create_ledger(LEDGER, &TIERED, 20).await?;
        let mut client = run.client();
        let model = ledger.clone();
        run.run_client(async move { model.commit_offset(&mut client, "group-ledger", 1).await }).await?;
        run.expect_backup(&ledger).await?;
        let outdated = run.add_bucket("sim://outdated", bucket.objects());
        run.write(&mut ledger, 10).await?;
        run.expect_backup(&ledger).await?;

        for (resource, settings) in CONFLICTS {
            run.expect_change_rejected(resource, settings).await?;
        }
        let empty = run.add_bucket("sim://empty", BucketObjects::new());
        let foreign = run.add_bucket("sim://foreign", bucket.objects());
        foreign.model.lock().overwrite(&marker_name(0), foreign_marker);
        let locked = run.add_bucket("sim://locked", bucket.objects());
        locked.model.lock().set_outage(None, Some(StoreOutage::KeysExpired));
        let unfinished = run.add_bucket("sim://unfinished", bucket.objects());
        bucket
            .objects()
            .keys()
            .filter(|name| name.contains(".piece"))
            .for_each(|name| unfinished.destroy(name));
        for unfit in [outdated, unfinished, empty, foreign, locked] {
            let before = unfit.objects();
            run.expect_change_rejected(ALL_BROKERS, &[(STORE_URL, &unfit.url)]).await?;
            run.check(
                "O88",
                unfit.objects() == before,
                format_args!("the rejected {} has changed", unfit.url),
            )?;
        }
        run.change_key(&ledger).await?;
        run.move_to_copy(&mut ledger).await
    }

    /// Creates a bucket that the cluster's nodes can open.
    fn add_bucket(&mut self, url: &str, objects: BucketObjects) -> SimBucket {
        let bucket = self.create_bucket(url, objects);
        self.store().add_bucket(bucket.clone());
        bucket
    }

    async fn expect_change_rejected(
        &mut self,
        resource: (i8, &str),
        settings: &[(&str, &str)],
    ) -> Option<()> {
        let all_settings = |run: &Self| {
            let mut records = run.cluster.newest_image()?.snapshot();
            records.retain(|record| matches!(record, Record::Config { .. }));
            Some(records)
        };
        let before = all_settings(self);
        let code = self.try_configure(resource, settings).await?;
        let is_rejected = code.is_error() && all_settings(self) == before;
        self.check("O88", is_rejected, format_args!("{settings:?} of {resource:?} is applied: {code}"))
    }

    /// A new key must not interrupt the backups, and must not appear in them.
    async fn change_key(&mut self, ledger: &Ledger) -> Option<()> {
        let bucket = self.bucket();
        let key = [
            ("highwater.tiering.access.key.id", "operator"),
            ("highwater.tiering.secret.access.key", NEW_KEY),
        ];
        self.configure(ALL_BROKERS, &key).await?;
        let backup = self.expect_backup(ledger).await?.name;
        let body = bucket.objects().remove(&backup.to_string())?;
        let has_key = body.windows(NEW_KEY.len()).any(|window| window == NEW_KEY.as_bytes());
        self.check("O88", !has_key, format_args!("{backup} contains the store's key"))
    }

    /// Moves the cluster to a complete copy of its store, and then empties the old one.
    async fn move_to_copy(&mut self, ledger: &mut Ledger) -> Option<()> {
        let old = self.bucket();
        let new = self.add_bucket("sim://new", old.objects());
        // The backups prove the ownership of a copy that lacks the marker.
        if self.rng.happens(500) {
            new.destroy(&marker_name(0));
        }
        // A node that crashed during its check of the store has left this behind.
        new.model.lock().overwrite(PROBE_OBJECT, bytes::Bytes::new());
        self.configure(ALL_BROKERS, &[(STORE_URL, &new.url)]).await?;
        self.check("O88", !new.contains(PROBE_OBJECT), "the check of a store leaves its object there")?;
        // The move notice is the cluster's last write to the old store.
        for _ in 0..60 {
            self.cluster.run_for(500).await;
            if old.contains(NOTICE_OBJECT) {
                break;
            }
        }
        old.objects().keys().for_each(|name| old.destroy(name));
        self.write(ledger, 20).await?;
        self.expect_backup_in(&new, ledger, audited_backup(ledger)).await?;
        self.expect_records(ledger).await?;
        let written = Vec::from_iter(old.objects().into_keys());
        self.check(
            "O86",
            written.is_empty(),
            format_args!("the cluster writes {written:?} to its former store"),
        )
    }
}
