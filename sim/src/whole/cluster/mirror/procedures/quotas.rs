//! Checks the copying of quotas and group settings (O84). They change at random in both clusters, and a model
//! predicts each value and finding in the target.

use super::super::features::SOURCE_SESSION_TIMEOUT_MAX;
use super::super::history::ClusterSide::{self, Source, Target};
use super::super::policies::quota_request;
use super::session::OperatorSession;
use super::{Checked, check_equal};
use highwater_core::metadata::{ConfigResource, MetadataImage, QuotaEntity, resource_type};
use highwater_mirror::finding::FindingVerdict::{self, Differs, Note};

const TOPIC: &str = "quota-a";
const GROUP: &str = "quota-readers";
const GROUP_SETTING: &str = "share.delivery.count.limit";
const DEAD_LETTER_TOPIC: &str = "dlq.quota";

/// The number of times that every value changes in each mode of the mirror.
const ROUNDS: usize = 5;

/// The state of the mirror that decides which changes it copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CopyMode {
    Following,
    Paused,
    /// The operator has excluded `GROUP_SETTING`.
    Excluding,
    /// A topic has been promoted.
    AddOnly,
}

#[derive(Debug)]
enum ValueKey {
    Quota(QuotaEntity, &'static str),
    GroupSetting(String),
}

/// The model of one quota or group setting.
#[derive(Debug)]
struct ValueModel {
    key: ValueKey,
    source: Option<u32>,
    target: Option<u32>,
    /// The target's value if the mirror has set it. Any other value there is the operator's.
    copied: Option<u32>,
}

impl ValueKey {
    fn description(&self) -> String {
        match self {
            Self::Quota(entity, name) => {
                let user = entity.0.last().and_then(|(_, user)| user.as_deref()).unwrap_or_default();
                format!("The quota {name} of ... user {user}")
            }
            Self::GroupSetting(group) => format!("The setting {GROUP_SETTING} of the group {group}"),
        }
    }

    fn value_in(&self, image: &MetadataImage) -> Option<u32> {
        match self {
            Self::Quota(entity, name) => image.quota(entity)?.get(*name).map(|value| *value as u32),
            Self::GroupSetting(group) => {
                image.config(&ConfigResource::Group(group.clone())).get(GROUP_SETTING)?.parse().ok()
            }
        }
    }
}

impl ValueModel {
    const fn new(key: ValueKey) -> Self {
        Self { key, source: None, target: None, copied: None }
    }

    async fn set(&mut self, session: &mut OperatorSession, side: ClusterSide, value: Option<u32>) -> Checked {
        // A quota below 1,000 bytes per second would count as a block, and need a decision.
        let unit = if matches!(self.key, ValueKey::Quota(..)) { 1000 } else { 1 };
        let value = value.map(|value| value * unit);
        *(if side == Source { &mut self.source } else { &mut self.target }) = value;
        match &self.key {
            ValueKey::Quota(entity, name) => {
                session.alter_quota(side, quota_request(entity, name, value.map(f64::from))).await
            }
            ValueKey::GroupSetting(group) => {
                let text = value.map(|value| value.to_string());
                session.configure(side, (resource_type::GROUP, group), GROUP_SETTING, text.as_deref()).await
            }
        }
    }

    const fn is_excluded(&self, mode: CopyMode) -> bool {
        matches!((mode, &self.key), (CopyMode::Excluding, ValueKey::GroupSetting(_)))
    }

    /// Returns the copied value if it is still in effect although the mirror excludes it.
    fn left_out_copy(&self, mode: CopyMode) -> Option<u32> {
        self.copied.filter(|copied| self.is_excluded(mode) && self.target == Some(*copied))
    }

    /// Applies one comparison of the clusters to the model. Returns the verdict and explanation that the mirror
    /// must report, if the values still differ.
    fn synchronize(&mut self, mode: CopyMode) -> Option<(FindingVerdict, &'static str)> {
        if self.is_excluded(mode) {
            return None;
        }
        if self.source.is_none() && self.copied.is_none() {
            // The mirror does not compare a value that only the target has. One note lists such quotas.
            return None;
        }
        if self.target == self.source {
            if mode != CopyMode::Paused && self.copied.is_some() {
                self.copied = self.source;
            }
            return None;
        }
        match mode {
            _ if self.target != self.copied => Some((Note, "What is set here wins")),
            CopyMode::Paused => Some((Differs, "the copy is paused")),
            CopyMode::AddOnly if self.target.is_some() => Some((Note, "the mirror only adds")),
            CopyMode::AddOnly if matches!(self.key, ValueKey::Quota(..)) => Some((Note, "could throttle")),
            _ => {
                self.target = self.source;
                self.copied = self.source;
                None
            }
        }
    }
}

fn user_quota(user: &str, name: &'static str) -> ValueModel {
    ValueModel::new(ValueKey::Quota(QuotaEntity(vec![("user".to_owned(), Some(user.to_owned()))]), name))
}

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    session.create_topic(Source, TOPIC, 1, &[]).await?;
    session.create_topic(Source, DEAD_LETTER_TOPIC, 1, &[]).await?;
    session.select_mirror("quota");
    session.mirror.topics = format!("{TOPIC}|{DEAD_LETTER_TOPIC}");
    session.mirror.should_copy_rules = true;
    // A target without an authorizer still has the migration's ACLs. The source has removed them, so this mirror does too.
    session.acls.clear();
    session.findings.tolerate("no ACL here lets anybody write");
    session.findings.tolerate("Only this cluster has these quotas");
    session.define().await?;
    report_unusable_settings(session).await?;

    let pair = QuotaEntity(vec![("client-id".to_owned(), None), ("user".to_owned(), Some("u2".to_owned()))]);
    let mut values = vec![
        user_quota("u1", "producer_byte_rate"),
        user_quota("u1", "consumer_byte_rate"),
        ValueModel::new(ValueKey::Quota(pair, "producer_byte_rate")),
    ];
    values.extend((1..=3).map(|number| ValueModel::new(ValueKey::GroupSetting(format!("quota-g{number}")))));
    change_at_random(session, &mut values, CopyMode::Following).await?;
    session.pause().await?;
    change_at_random(session, &mut values, CopyMode::Paused).await?;
    session.resume().await?;
    verify(session, &mut values, CopyMode::Following).await?;
    session.options.excluded_settings.push(GROUP_SETTING.to_owned());
    session.define().await?;
    change_at_random(session, &mut values, CopyMode::Excluding).await?;
    session.options.excluded_settings.clear();
    session.define().await?;
    let mut copied = user_quota("u3", "producer_byte_rate");
    copied.set(session, Source, Some(5)).await?;
    values.push(copied);
    verify(session, &mut values, CopyMode::Following).await?;
    let copied = values.pop().expect("it was just added");
    session.promote(&[TOPIC]).await?;
    change_at_random(session, &mut values, CopyMode::AddOnly).await?;
    continue_with_second_mirror(session, copied).await
}

/// The mirror reports a setting that is invalid in the target, and a dead-letter topic that is not writable.
async fn report_unusable_settings(session: &mut OperatorSession) -> Checked {
    let group = (resource_type::GROUP, GROUP);
    let timeout = "consumer.session.timeout.ms";
    let dead_letters = "errors.deadletterqueue.topic.name";
    session.configure(Source, group, timeout, Some(SOURCE_SESSION_TIMEOUT_MAX)).await?;
    session.configure(Source, group, dead_letters, Some(DEAD_LETTER_TOPIC)).await?;
    session
        .findings
        .expect(Differs, format!("{timeout} of the group {GROUP} is not set here ... --exclude-settings"));
    session
        .findings
        .expect(Note, format!("{DEAD_LETTER_TOPIC}: it takes no dead-letter records ... {GROUP}"));
    session.verify().await?;
    let image = session.image(Target).await;
    let copied = Vec::from_iter(image.config(&ConfigResource::Group(GROUP.to_owned())).keys());
    check_equal("the group's settings", copied, [dead_letters])?;
    session.configure(Source, group, timeout, None).await?;
    session.configure(Source, group, dead_letters, None).await
}

/// Changes each value once per round, so that the result does not depend on when the mirror reads the source.
async fn change_at_random(
    session: &mut OperatorSession,
    values: &mut [ValueModel],
    mode: CopyMode,
) -> Checked {
    verify(session, values, mode).await?;
    for _ in 0..ROUNDS {
        for model in values.iter_mut() {
            let rng = &mut session.client(Source).rng;
            let side = if rng.happens(250) { Target } else { Source };
            let value = *rng.pick(&[None, Some(3), Some(4)]);
            model.set(session, side, value).await?;
        }
        verify(session, values, mode).await?;
    }
    Ok(())
}

async fn verify(session: &mut OperatorSession, values: &mut [ValueModel], mode: CopyMode) -> Checked {
    session.findings.resolve_all();
    for model in values.iter_mut() {
        if let Some(value) = model.left_out_copy(mode) {
            let subject = model.key.description();
            session.findings.expect(Note, format!("{subject} is {value} here. It was copied before"));
        } else if let Some((verdict, explanation)) = model.synchronize(mode) {
            let [here, at_source] =
                [model.target, model.source].map(|it| it.map_or("not set".to_owned(), |it| it.to_string()));
            let subject = model.key.description();
            let pattern =
                format!("{subject} is {here} here, and {at_source} at the source ... {explanation}");
            session.findings.expect(verdict, pattern);
        }
    }
    session.verify().await?;
    let image = session.image(Target).await;
    values
        .iter()
        .try_for_each(|model| check_equal(&format!("{model:?}"), model.key.value_in(&image), model.target))
}

/// A second mirror of the same source does not restore a quota that the operator has removed in the target.
async fn continue_with_second_mirror(session: &mut OperatorSession, mut removed: ValueModel) -> Checked {
    removed.set(session, Target, None).await?;

    session.select_mirror("quota2");
    session.mirror.should_copy_rules = true;
    session.define().await?;
    session.findings.tolerate("The quota ... user u");
    verify(session, &mut [removed], CopyMode::AddOnly).await
}
