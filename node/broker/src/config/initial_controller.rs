//! Parses and formats the entries of `--initial-controllers` and `controller.quorum.voters`.

use highwater_core::ids::{BrokerId, DirectoryId};
use highwater_core::transport::PeerAddress;
use std::fmt;
use std::str::FromStr;

/// One entry of `--initial-controllers`: `id@host:port[:directory-id]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialController {
    /// The controller's node id.
    pub id: BrokerId,
    /// The host of the controller's peer listener.
    pub host: String,
    /// The port of the controller's peer listener.
    pub port: u16,
    /// The id of the controller's data directory, if it was formatted with a known id.
    pub directory_id: Option<DirectoryId>,
}

impl InitialController {
    /// Returns the address of the controller's peer listener.
    pub fn address(&self) -> PeerAddress {
        PeerAddress { host: self.host.clone(), port: self.port }
    }

    /// Parses a comma-separated list of controllers, as produced by [`InitialController::join`].
    pub fn split(text: &str) -> Result<Vec<Self>, InitialControllerError> {
        text.split(',').filter(|entry| !entry.is_empty()).map(str::parse).collect()
    }

    /// Formats controllers as a comma-separated list, in the syntax of `--initial-controllers`.
    pub fn join(controllers: &[Self]) -> String {
        controllers.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }
}

impl fmt::Display for InitialController {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, host, port, .. } = self;
        match host.contains(':') {
            true => write!(f, "{id}@[{host}]:{port}")?,
            false => write!(f, "{id}@{host}:{port}")?,
        }
        match self.directory_id {
            Some(directory_id) => write!(f, ":{directory_id}"),
            None => Ok(()),
        }
    }
}

/// The error for text that cannot be parsed as an [`InitialController`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} is no controller: id@host:port or id@host:port:directory-id is expected")]
pub struct InitialControllerError(String);

impl FromStr for InitialController {
    type Err = InitialControllerError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).ok_or_else(|| InitialControllerError(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<InitialController> {
    let (id, rest) = text.trim().split_once('@')?;
    let id = BrokerId(id.parse().ok().filter(|id| *id >= 0)?);
    let (host, rest) = match rest.strip_prefix('[') {
        Some(rest) => rest.split_once("]:")?,
        None => rest.split_once(':')?,
    };
    let (port, directory) = match rest.split_once(':') {
        Some((port, directory)) => (port, Some(directory)),
        None => (rest, None),
    };
    let directory_id = match directory {
        Some(text) => Some(DirectoryId(crate::storage::log::parse_topic_id(text)?.0)),
        None => None,
    };
    let port = port.parse().ok().filter(|port| *port != 0)?;
    (!host.is_empty()).then(|| InitialController { id, host: host.to_owned(), port, directory_id })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn controller(text: &str) -> InitialController {
        text.parse().expect("a controller")
    }

    #[test]
    fn initial_controllers_are_parsed_and_round_trip() {
        let read = |text: &str| text.parse::<InitialController>().ok();
        let plain = InitialController {
            id: BrokerId(1),
            host: "a.example".to_owned(),
            port: 9192,
            directory_id: None,
        };
        assert_eq!(read("1@a.example:9192"), Some(plain.clone()));
        let directory_id = Some(DirectoryId([7; 16]));
        let text = format!("1@a.example:9192:{}", DirectoryId([7; 16]));
        assert_eq!(read(&text), Some(InitialController { directory_id, ..plain.clone() }));
        assert_eq!(read("1@[::1]:9192"), Some(InitialController { host: "::1".to_owned(), ..plain }));
        let both = [controller("1@[::1]:9192"), controller(&text)];
        assert_eq!(InitialController::split(&InitialController::join(&both)), Ok(both.to_vec()));
        for bad in ["", "1", "1@", "1@a", "1@a:", "1@a:0", "x@a:1", "-1@a:1", "1@:1", "1@a:1:short"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
