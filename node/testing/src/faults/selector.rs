//! Limits the requests that seeded and replayed faults may hit. Faults that a test sets itself ignore these limits.

use super::Request;
use super::RequestInfo;
use super::names::matches;
use crate::Error;
use crate::nodes::ClientRole;
use crate::timeline::Fact;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Selects the requests that satisfy a list of conditions, such as `request=Produce,topic=orders-*`.
///
/// The conditions are `client=`, `topic=`, `group=`, `request=` and `service`. In a name, `*` matches any text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Selector(Vec<Condition>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Condition {
    Client(String),
    Topic(String),
    Group(String),
    Request(Request),
    Service,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FaultFilter {
    pub(crate) spare: Vec<Selector>,
    pub(crate) only: Vec<Selector>,
}

impl FaultFilter {
    /// Adds the selectors that match this request.
    pub(super) fn record_matches(&self, info: RequestInfo<'_>, matched: &mut Vec<Selector>) {
        for selector in self.spare.iter().chain(&self.only) {
            if selector.selects(info) && !matched.contains(selector) {
                matched.push(selector.clone());
            }
        }
    }

    pub(super) fn allows(&self, info: RequestInfo<'_>) -> bool {
        let selects = |selector: &Selector| selector.selects(info);
        let is_chosen = self.only.is_empty() || self.only.iter().any(selects);
        is_chosen && !self.spare.iter().any(selects)
    }
}

impl Selector {
    /// The requests of all [services](crate::Service).
    pub fn service() -> Self {
        Self(vec![Condition::Service])
    }

    fn selects(&self, info: RequestInfo<'_>) -> bool {
        self.0.iter().all(|condition| condition.is_met_by(info))
    }
}

impl Condition {
    fn parse(text: &str) -> Result<Self, Error> {
        match text.split_once('=').map(|(key, value)| (key.trim(), value.trim().to_owned())) {
            None if text.trim() == "service" => Ok(Self::Service),
            Some(("client", id)) => Ok(Self::Client(id)),
            Some(("topic", name)) if !name.is_empty() => Ok(Self::Topic(name)),
            Some(("group", id)) if !id.is_empty() => Ok(Self::Group(id)),
            Some(("request", name)) => {
                serde_json::from_value(name.into()).map(Self::Request).map_err(Error::new)
            }
            _ => Err(Error(format!(
                "{text:?} selects nothing: write client=ID, topic=NAME, group=ID, request=NAME or service"
            ))),
        }
    }

    fn is_met_by(&self, info: RequestInfo<'_>) -> bool {
        match self {
            Self::Client(glob) => matches(glob, info.client),
            Self::Topic(glob) => {
                info.facts.iter().filter_map(Fact::partition).any(|it| matches(glob, &it.topic))
            }
            Self::Group(glob) => info.group.is_some_and(|group| matches(glob, group)),
            Self::Request(request) => *request == info.request,
            Self::Service => info.role == ClientRole::Service,
        }
    }
}

impl FromStr for Selector {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        text.split(',').map(Condition::parse).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let conditions = self.0.iter().map(|condition| match condition {
            Condition::Client(id) => format!("client={id}"),
            Condition::Topic(name) => format!("topic={name}"),
            Condition::Group(id) => format!("group={id}"),
            Condition::Request(request) => format!("request={request:?}"),
            Condition::Service => "service".to_owned(),
        });
        f.write_str(&conditions.collect::<Vec<_>>().join(","))
    }
}

impl TryFrom<String> for Selector {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        text.parse()
    }
}

impl From<Selector> for String {
    fn from(selector: Selector) -> Self {
        selector.to_string()
    }
}
