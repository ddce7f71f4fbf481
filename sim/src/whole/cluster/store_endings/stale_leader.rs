//! An unclean election picks a replica that lacks uploaded records, and has others at their offsets. The store
//! must win: the replica discards its own records before it leads (O75).

use super::{LEDGER, StoreRun};
use crate::shared::tier::BucketObjects;
use crate::whole::machine::CrashKind;
use crate::whole::workload::admin;
use crate::whole::workload::tiers::Ledger;
use highwater_protocol::messages as wire;

/// The machine of the first leader, which later returns with a stale log.
const STALE: usize = 0;

/// The machine of the only other replica.
const SUCCESSOR: usize = 1;

impl StoreRun<'_> {
    pub(super) async fn elect_stale_leader(&mut self) -> Option<()> {
        self.kill_all();
        let bucket = self.create_bucket("sim://stale", BucketObjects::new());
        let spec = self.small_cluster(3, &bucket).with(&[("replica.lag.time.max.ms", "10000")]);
        let mut side = self.start_side_cluster(&spec).await?;
        let mut run = side.run();
        // The replica of the second topic has no record in common with the backup.
        let mut ledgers = vec![
            run.create_replica_pair(LEDGER, "false", 10).await?,
            run.create_replica_pair("diverged", "false", 0).await?,
            run.create_replica_pair("cold", "true", 10).await?,
        ];

        run.set_pair_blocked(true);
        let mut client = run.client();
        let diverging = async move {
            for ledger in &mut ledgers {
                ledger.write_unreplicated(&mut client, 8).await;
            }
            Some(ledgers)
        };
        let mut ledgers = run.run_client(diverging).await?;
        run.cluster.crash(STALE, CrashKind::Kill);
        run.set_pair_blocked(false);
        // The successor's log ends both before and after the stale one.
        for (ledger, count) in ledgers.iter_mut().zip([4, 12, 4]) {
            run.write(ledger, count).await?;
            run.expect_backup(ledger).await?;
        }

        run.cluster.crash(SUCCESSOR, CrashKind::Kill);
        run.cluster.start(STALE).await;
        for ledger in &mut ledgers {
            run.write(ledger, 3).await?;
            run.expect_records(ledger).await?;
        }
        run.start_all().await?;
        for ledger in &ledgers {
            run.expect_backup(ledger).await?;
        }
        Some(())
    }

    /// Creates a topic on `STALE` and `SUCCESSOR` that allows unclean elections, and writes `count` records.
    async fn create_replica_pair(&mut self, name: &str, is_tiered: &str, count: usize) -> Option<Ledger> {
        let settings = [
            ("min.insync.replicas", "1"),
            ("unclean.leader.election.enable", "true"),
            ("remote.storage.enable", is_tiered),
        ];
        let configs = settings
            .map(|(name, value)| wire::CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
        let broker_ids = [STALE, SUCCESSOR].map(|index| self.cluster.machines[index].id()).into();
        let topic = wire::CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![wire::CreatableReplicaAssignment { partition_index: 0, broker_ids }],
            configs: configs.into(),
        };
        let mut client = self.client();
        let topic = self.run_client(async move { admin::create_with(&mut client, topic, 1).await }).await?;
        let mut ledger = Ledger::new(topic);
        self.write(&mut ledger, count).await?;
        Some(ledger)
    }

    fn set_pair_blocked(&self, is_blocked: bool) {
        self.cluster.set_link_blocked(STALE, SUCCESSOR, is_blocked);
        self.cluster.set_link_blocked(SUCCESSOR, STALE, is_blocked);
    }
}
