//! The mirrors, as `highwater mirror status` prints them.

use super::live::View;
use super::shared::{Seen, next};
use super::viewer::Viewer;
use highwater_core::security::{Operation, Resource};
use highwater_operations::CliError;
use highwater_operations::mirrors::{self, MirrorView};
use serde::Serialize;
use std::cmp::Reverse;
use std::sync::{Arc, Weak};

/// So many topics of a mirror are shown: those that need the most attention.
const TOPICS_MAX: usize = 200;
/// So many partitions of a topic that wait, have stopped or have missed offsets, and so many groups.
const NAMED_MAX: usize = 20;

/// The mirrors at one moment.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Look {
    mirrors: Vec<Shown>,
}

/// A mirror without what a browser has no room for.
#[derive(Clone, Debug, Serialize)]
struct Shown {
    #[serde(flatten)]
    mirror: MirrorView,
    topic_count: usize,
    copied_group_count: usize,
    moved_group_count: usize,
}

/// Takes the next look, while the node runs.
pub(super) async fn look(viewer: Weak<Viewer>) -> Option<Result<Look, CliError>> {
    let viewer = viewer.upgrade()?;
    // A cluster without mirrors needs no controller for this, and may have one of an older release.
    if viewer.node().ok()?.image().mirrors().is_empty() {
        return Some(Ok(Look { mirrors: Vec::new() }));
    }
    let client = viewer.client();
    drop(viewer);
    let looked = async {
        let all = mirrors::ask_all(&client?)
            .await
            .map_err(|error| CliError::new(format!("no controller answers: {error}")))?;
        Ok(Look { mirrors: all.into_iter().map(shown).collect() })
    };
    Some(looked.await)
}

fn shown(mut mirror: MirrorView) -> Shown {
    let topic_count = mirror.topics.len();
    let copied_group_count = mirror.copied_groups.len();
    let moved_group_count = mirror.moved_groups.len();
    // The notes have their sentences.
    mirror.findings.clear();
    mirror.copied_groups.truncate(NAMED_MAX);
    mirror.moved_groups.truncate(NAMED_MAX);
    mirror.topics.sort_by_key(|topic| Reverse((topic.source_grown > 0 || topic.missed > 0, topic.state)));
    mirror.topics.truncate(TOPICS_MAX);
    for topic in &mut mirror.topics {
        topic.partitions.retain(|it| it.stop.is_some() || it.trouble.is_some() || it.missed > 0);
        topic.partitions.sort_by_key(|partition| Reverse(partition.state));
        topic.partitions.truncate(NAMED_MAX);
    }
    Shown { mirror, topic_count, copied_group_count, moved_group_count }
}

#[derive(Debug)]
pub(super) struct Mirrors {
    all: Seen<Result<Look, CliError>>,
    viewer: Arc<Viewer>,
}

impl Mirrors {
    pub(super) fn new(viewer: Arc<Viewer>) -> Self {
        Self { all: viewer.mirrors.look(), viewer }
    }
}

impl View for Mirrors {
    type Look = Look;

    async fn next(&mut self) -> Result<Look, CliError> {
        let all = next(&mut self.all).await.ok_or_else(super::node_stopping)?;
        self.viewer.require(Operation::Describe, Resource::CLUSTER)?;
        all.as_ref().clone()
    }
}
