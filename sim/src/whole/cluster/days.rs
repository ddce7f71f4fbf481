//! Skips several simulated days at the end of a run, so that offsets, groups, producers and segments expire.
//!
//! O50: committed offsets remain for `offsets.retention.minutes` after their group becomes empty, whichever
//! node coordinates the group, and are then deleted.

use super::Cluster;
use crate::shared::rng::Rng;
use crate::whole::client::{Client, TopicInfo};
use crate::whole::machine::End;
use crate::whole::workload::{ageing, deadlines, mortal};
use madsim::runtime::NodeHandle;
use std::time::Duration;

impl Cluster {
    /// Checks offset expiry (O50) with a retention of one week. A group commits on day 0 and is empty from day
    /// 5 on. All nodes restart on day 8.
    pub(super) async fn let_days_pass(
        &mut self,
        clients: &NodeHandle,
        mut rng: Rng,
        topic: &TopicInfo,
    ) -> Option<()> {
        let world = self.world.clone();
        world.history().partitions.values_mut().for_each(|known| known.is_retained = true);
        let mut restless = || Client::new(&world, rng.fork(), "restless");
        if self.watch(clients.spawn(ageing::commit_and_rebalance(restless(), topic.clone()))).await?.is_some()
        {
            world.forward.advance(Duration::from_secs(15 * 60));
            self.pass(100).await;
            self.watch(clients.spawn(ageing::check_restless(restless(), topic.clone()))).await?;
        }
        self.watch(clients.spawn(ageing::commit(world.clone(), rng.fork(), topic.clone()))).await??;
        let mut client = || Client::new(&world, rng.fork(), "ageing");
        self.skip(5 * 24).await;
        self.watch(clients.spawn(deadlines::audit_producers(client(), topic.clone()))).await?;
        self.watch(clients.spawn(mortal::await_removal(client(), ageing::GROUP))).await?;
        self.expect_offset(clients, (client(), topic), ageing::OFFSET, 0).await?;
        self.skip(3 * 24).await;
        for at in 0..self.len() {
            self.end_if_running(at, End::Kill);
            self.start(at).await;
        }
        self.expect_offset(clients, (client(), topic), ageing::OFFSET, 3).await?;
        self.skip(3 * 24).await;
        self.expect_offset(clients, (client(), topic), ageing::OFFSET, 6).await?;
        self.skip(2 * 24).await;
        // A newly elected coordinator waits before its first scan for expired offsets.
        for _ in 0..10 {
            if self.watch(clients.spawn(ageing::committed(client(), topic.clone()))).await? == Some(-1) {
                break;
            }
            self.skip(1).await;
        }
        self.expect_offset(clients, (client(), topic), -1, 8).await
    }

    async fn skip(&mut self, hours: u64) {
        self.world.note(format_args!("{hours} hours pass"));
        self.world.forward.advance(Duration::from_secs(hours * 3600));
        self.pass(100).await;
    }

    async fn expect_offset(
        &mut self,
        clients: &NodeHandle,
        (client, topic): (Client, &TopicInfo),
        expected: i64,
        days: u64,
    ) -> Option<()> {
        let found = self.watch(clients.spawn(ageing::committed(client, topic.clone()))).await?;
        if found != Some(expected) {
            let what = format_args!(
                "{} has been empty for {days} days of 7, but its offset is {found:?}, not {expected}",
                ageing::GROUP
            );
            self.world.history().complain("O50", what);
            return None;
        }
        Some(())
    }
}
