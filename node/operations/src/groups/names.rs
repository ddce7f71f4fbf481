//! Display names of group members, for the commands and the web UI.

use highwater_core::sorted::SortedMap;

/// The ids that a member has.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberIds<'a> {
    pub(super) member: &'a str,
    pub(super) instance: Option<&'a str>,
    pub(super) client: &'a str,
}

/// Returns a unique name for each member, in the same order.
///
/// Users choose instance ids and client ids, so they recognise those. A member id is random, and is the last resort.
pub(super) fn member_names<'a>(members: &[MemberIds<'a>]) -> Vec<&'a str> {
    let mut uses = SortedMap::<&str, usize>::new();
    for ids in members {
        *uses.entry(ids.instance.unwrap_or(ids.client)).or_default() += 1;
    }
    let name = |ids: &MemberIds<'a>| {
        if let Some(instance) = ids.instance {
            return instance;
        }
        let client_id_is_unique = !ids.client.is_empty() && uses[ids.client] == 1;
        if client_id_is_unique { ids.client } else { ids.member }
    };
    members.iter().map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_named_by_its_client_id_if_unique() {
        let members = [
            ("6v7l", None, "web-1", "web-1"),
            ("b+Bz", None, "rdkafka", "b+Bz"),
            ("Xl9h", None, "rdkafka", "Xl9h"),
            ("F9p3", None, "", "F9p3"),
            ("till-bc5b", Some("till"), "rdkafka", "till"),
            ("Qq0e", None, "till", "Qq0e"),
        ];
        let ids = members.map(|(member, instance, client, _)| MemberIds { member, instance, client });
        assert_eq!(member_names(&ids), members.map(|(.., name)| name));
    }
}
