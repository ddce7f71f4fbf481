//! Resolves the quota limit that applies to a user, client id or IP address.

use super::QuotaKind;
use crate::metadata::QuotaEntity;
use crate::sorted::SortedMap;
use std::net::IpAddr;

/// The set of clients that share one measured rate. For example, all clients of a user share a limit that names
/// only the user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaScope {
    /// The connections of one user with one client id. Holds the user name, then the client id.
    UserClient(String, String),
    /// All connections of one user, with any client id.
    User(String),
    /// All connections with one client id, from any user.
    Client(String),
    /// All connections from one IP address.
    Ip(IpAddr),
}

/// A resolved quota limit, and the scope of clients that share it.
#[derive(Clone, Debug, PartialEq)]
pub struct QuotaLimit {
    /// The allowed amount per second, in the unit of the [`QuotaKind`].
    pub per_second: f64,
    /// The clients whose usage is measured together against this limit.
    pub scope: QuotaScope,
}

/// All configured client quotas, indexed for lookup on every request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QuotaTable {
    /// The quota limits, keyed by user and client id. In each part of the key, `None` means that the quota does
    /// not specify that part, and `Some(None)` means the default user or default client id.
    users: SortedMap<(Option<EntityName>, Option<EntityName>), LimitsByKind>,
    ips: SortedMap<EntityName, LimitsByKind>,
}

/// The name of a quota entity, or `None` for the default entity of its type.
type EntityName = Option<String>;
type LimitsByKind = SortedMap<QuotaKind, f64>;

impl QuotaTable {
    /// Builds the table from the quotas in the metadata image. Ignores unknown quota keys.
    pub fn new<'a>(quotas: impl IntoIterator<Item = (&'a QuotaEntity, &'a SortedMap<String, f64>)>) -> Self {
        let mut table = Self::default();
        for (entity, values) in quotas {
            let values =
                values.iter().filter_map(|(key, value)| Some((QuotaKind::from_key(key)?, *value))).collect();
            let name = |kind| {
                entity.0.iter().find(|(entity_type, _)| entity_type == kind).map(|(_, name)| name.clone())
            };
            match name("ip") {
                Some(ip) => table.ips.insert(ip, values),
                None => table.users.insert((name("user"), name("client-id")), values),
            };
        }
        table
    }

    /// Returns whether no quotas are configured, which is the common case.
    pub fn is_empty(&self) -> bool {
        self.users.is_empty() && self.ips.is_empty()
    }

    /// Returns whether any entity has a limit of the given kind.
    pub fn has_limit(&self, kind: QuotaKind) -> bool {
        self.users.values().chain(self.ips.values()).any(|values| values.contains_key(&kind))
    }

    /// Returns the limit of `kind` for a user and client id: the first one configured among Kafka's eight
    /// precedence levels (KIP-55). Returns `None` if the client is unlimited.
    pub fn limit(&self, kind: QuotaKind, user: &str, client: &str) -> Option<QuotaLimit> {
        if self.users.is_empty() {
            return None;
        }
        let (named_user, named_client) = (Some(Some(user.to_owned())), Some(Some(client.to_owned())));
        let user_and_client = || QuotaScope::UserClient(user.to_owned(), client.to_owned());
        let levels = [
            ((named_user.clone(), named_client.clone()), user_and_client()),
            ((named_user.clone(), Some(None)), user_and_client()),
            ((named_user, None), QuotaScope::User(user.to_owned())),
            ((Some(None), named_client.clone()), user_and_client()),
            ((Some(None), Some(None)), user_and_client()),
            ((Some(None), None), QuotaScope::User(user.to_owned())),
            ((None, named_client), QuotaScope::Client(client.to_owned())),
            ((None, Some(None)), QuotaScope::Client(client.to_owned())),
        ];
        levels.into_iter().find_map(|(level, scope)| {
            let per_second = *self.users.get(&level)?.get(&kind)?;
            Some(QuotaLimit { per_second, scope })
        })
    }

    /// Returns the connection creation rate limit for `address`, falling back to the default IP limit. Returns
    /// `None` if neither is configured.
    pub(crate) fn ip_limit(&self, address: IpAddr) -> Option<QuotaLimit> {
        if self.ips.is_empty() {
            return None;
        }
        let limit_for = |name: &EntityName| self.ips.get(name)?.get(&QuotaKind::ConnectionCreation).copied();
        let per_second = limit_for(&Some(address.to_string())).or_else(|| limit_for(&None))?;
        Some(QuotaLimit { per_second, scope: QuotaScope::Ip(address) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type EntityParts<'a> = &'a [(&'a str, Option<&'a str>)];

    fn table(quotas: &[(EntityParts<'_>, f64)]) -> QuotaTable {
        let owned: Vec<_> = quotas
            .iter()
            .map(|(entity, value)| {
                let parts = entity.iter().map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned)));
                let keys = ["producer_byte_rate", "connection_creation_rate"];
                (QuotaEntity(parts.collect()), keys.map(|key| (key.to_owned(), *value)).into_iter().collect())
            })
            .collect();
        QuotaTable::new(owned.iter().map(|(entity, values)| (entity, values)))
    }

    #[test]
    fn the_most_specific_limit_wins() {
        // Ordered from the least specific level to the most specific. Each level overrides the earlier ones.
        let levels: [&[(&str, Option<&str>)]; 8] = [
            &[("client-id", None)],
            &[("client-id", Some("c"))],
            &[("user", None)],
            &[("user", None), ("client-id", None)],
            &[("user", None), ("client-id", Some("c"))],
            &[("user", Some("u"))],
            &[("user", Some("u")), ("client-id", None)],
            &[("user", Some("u")), ("client-id", Some("c"))],
        ];
        let mut quotas = Vec::new();
        for (value, entity) in (1u8..).zip(levels) {
            quotas.push((entity, f64::from(value)));
            let limit = table(&quotas).limit(QuotaKind::Produce, "u", "c").expect("a limit applies");
            assert_eq!(limit.per_second, f64::from(value), "{entity:?}");
        }
        assert_eq!(table(&quotas).limit(QuotaKind::Fetch, "u", "c"), None, "another kind");
        assert_eq!(table(&quotas).limit(QuotaKind::Produce, "v", "d").map(|l| l.per_second), Some(4.0));
    }

    #[test]
    fn a_users_limit_is_shared_by_all_clients() {
        let table = table(&[(&[("user", None)], 5.0)]);
        let scope = |client| table.limit(QuotaKind::Produce, "u", client).map(|limit| limit.scope);
        assert_eq!(scope("a"), Some(QuotaScope::User("u".to_owned())));
        assert_eq!(scope("a"), scope("b"));
    }

    #[test]
    fn an_address_limit_overrides_the_default_ip_limit() {
        let table = table(&[(&[("ip", None)], 5.0), (&[("ip", Some("::1"))], 7.0)]);
        let limit = |ip: &str| table.ip_limit(ip.parse().expect("an address")).map(|limit| limit.per_second);
        assert_eq!((limit("::1"), limit("127.0.0.1")), (Some(7.0), Some(5.0)));
        assert_eq!(table.limit(QuotaKind::Produce, "u", "c"), None);
    }
}
