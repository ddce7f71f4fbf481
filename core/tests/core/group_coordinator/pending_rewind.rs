//! The offsets of transactions that are open during a power loss. The scripts' harness stores no transactions.

use super::text::{self, ScriptArgs};
use highwater_core::coordinator::group::{GroupConfig, GroupCoordinator};
use highwater_core::coordinator::{CoordinatorShard, LoadId, ShardConfig, ShardInput};
use highwater_core::ids::{LeaderEpoch, Offset, PartitionIndex, Token};
use highwater_core::machine::{Machine, Outbox};
use highwater_core::time::{Instant, Now, Timestamp};

#[test]
fn an_open_transaction_cannot_commit_an_offset_among_lost_records() {
    let mut shard =
        CoordinatorShard::new(GroupCoordinator::new(GroupConfig::default()), ShardConfig::default());
    let now = Now { mono: Instant::ZERO, wall: Timestamp(0) };
    let out = &mut Outbox::new();
    shard.handle(now, ShardInput::Leadership(Some(LeaderEpoch(1))), out);
    shard.handle(now, ShardInput::LoadFinished { load: LoadId(1), end: Offset::ZERO }, out);
    let commands = [
        "commit behind t:0:3",
        "txn-commit behind t:0:9",
        "commit ahead t:0:7",
        "txn-commit ahead t:0:9",
        "txn-commit new t:0:9",
        "txn-commit intact t:0:5",
        "rewind t end=5 at=1000",
    ];
    for (token, command) in (1..).map(Token).zip(commands) {
        let (name, args) = command.split_once(' ').unwrap();
        let request = text::parse_request(name, &ScriptArgs::new(args.split(' ')), 0).unwrap();
        shard.handle(now, ShardInput::Request { token, request }, out);
    }

    let groups = shard.durable().unwrap();
    let committed = |group| groups.offset(group, "t", PartitionIndex(0)).map(|commit| commit.offset);
    let is_pending = |group| groups.pending.contains(group, "t", PartitionIndex(0));
    assert_eq!(["behind", "ahead", "new"].map(committed), [Some(3), Some(5), None]);
    assert_eq!(["behind", "ahead", "new", "intact"].map(is_pending), [false, false, false, true]);
}
