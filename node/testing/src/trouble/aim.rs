//! Which requests the faults of seeds and replay files may hit. Faults that a test sets itself hit any.

use super::Request;
use super::names::matches;
use super::plan::Sighting;
use crate::Error;
use crate::timeline::Fact;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The requests that meet all of some conditions, parsed from text such as `request=Produce,topic=orders-*`.
///
/// The conditions are `client=`, `topic=`, `group=`, `request=` and `service`. In a name, `*` stands for any text.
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

#[derive(Debug)]
pub(crate) struct Aim {
    pub(crate) spare: Vec<Selector>,
    pub(crate) only: Vec<Selector>,
}

impl Aim {
    /// Adds the selectors that match this request.
    pub(super) fn note_matches(&self, seen: Sighting<'_>, matched: &mut Vec<Selector>) {
        for selector in self.spare.iter().chain(&self.only) {
            if selector.selects(seen) && !matched.contains(selector) {
                matched.push(selector.clone());
            }
        }
    }

    pub(super) fn allows(&self, seen: Sighting<'_>) -> bool {
        let selects = |selector: &Selector| selector.selects(seen);
        let is_chosen = self.only.is_empty() || self.only.iter().any(selects);
        is_chosen && !self.spare.iter().any(selects)
    }
}

impl Selector {
    /// The requests of all [services](crate::Service).
    pub fn service() -> Self {
        Self(vec![Condition::Service])
    }

    fn selects(&self, seen: Sighting<'_>) -> bool {
        self.0.iter().all(|condition| condition.holds(seen))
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

    fn holds(&self, seen: Sighting<'_>) -> bool {
        match self {
            Self::Client(glob) => matches(glob, seen.client),
            Self::Topic(glob) => seen.facts.iter().filter_map(Fact::place).any(|it| matches(glob, &it.topic)),
            Self::Group(glob) => seen.group.is_some_and(|group| matches(glob, group)),
            Self::Request(request) => *request == seen.request,
            Self::Service => seen.is_service,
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
