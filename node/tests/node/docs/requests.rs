//! Generates the request table of `docs/kafka-compatibility.md` from the table that the broker uses for ApiVersions.

use super::markdown::table;
use highwater_protocol::schema::VersionRange;
use highwater_protocol::{API_TABLE, Api, ApiKey};

pub(crate) fn section() -> String {
    let mut served: Vec<(&Api, VersionRange)> =
        API_TABLE.iter().filter_map(|api| Some((api, api.advertised?))).collect();
    served.sort_by_key(|(api, _)| api.key);
    let row = |(api, advertised): &(&Api, VersionRange)| {
        [api.key.name().to_owned(), api.key.code().to_string(), versions(api.versions, *advertised)]
    };
    let is_served = |key: &ApiKey| served.iter().any(|(api, _)| api.key == *key);
    let others: Vec<_> = ApiKey::ALL.iter().filter(|key| !is_served(key)).map(|key| key.name()).collect();
    format!(
        "{}\nNot served: {}.\n",
        table(["Request", "Key", "Versions"], served.iter().map(row)),
        others.join(", ")
    )
}

/// Formats the supported versions, and the advertised versions if they differ.
fn versions(served: VersionRange, advertised: VersionRange) -> String {
    let text = |VersionRange { min, max }| match min == max {
        true => min.to_string(),
        false => format!("{min} to {max}"),
    };
    match advertised == served {
        true => text(served),
        false => format!("{}; announced as {}", text(served), text(advertised)),
    }
}
