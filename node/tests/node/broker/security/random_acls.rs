//! Random ACLs, for tests that compare another port with Kafka's protocol.

use highwater_core::random::SplitMix64;
use highwater_core::security::{Acl, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
use highwater_protocol::ErrorCode;

/// Returns random ACLs, most of which apply to the user `ada` and the resources `a1` and `b1`.
pub(crate) fn random_acls(seed: u64) -> Vec<Acl> {
    let mut random = SplitMix64::new(seed);
    (0..pick(&mut random, &[6, 15, 30])).map(|_| random_acl(&mut random)).collect()
}

fn pick<T: Copy>(random: &mut SplitMix64, choices: &[T]) -> T {
    choices[(random.next_u64() % choices.len() as u64) as usize]
}

fn random_acl(random: &mut SplitMix64) -> Acl {
    use Operation::*;
    use ResourceType::{Cluster, Group, Topic, TransactionalId};
    let resource_type = pick(random, &[Topic, Topic, Topic, Group, Group, Cluster, TransactionalId]);
    let name = if resource_type == Cluster { CLUSTER_NAME } else { pick(random, &["a1", "b1", "a", "*"]) };
    Acl {
        resource_type,
        pattern: if name == "a" { PatternType::Prefixed } else { PatternType::Literal },
        name: name.to_owned(),
        principal: pick(random, &["User:ada", "User:ada", "User:ada", "User:*", "User:bob"]).to_owned(),
        host: pick(random, &["*", "*", "*", "127.0.0.1", "127.0.0.2"]).to_owned(),
        operation: pick(
            random,
            &[All, Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
        ),
        permission: if random.next_u64().is_multiple_of(6) { Permission::Deny } else { Permission::Allow },
    }
}

pub(crate) fn passes(code: ErrorCode) -> bool {
    !code.name().ends_with("AUTHORIZATION_FAILED")
}
