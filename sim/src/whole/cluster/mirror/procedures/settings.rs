//! Checks how the settings of a mirror topic follow the source, and that changes to the target's defaults cannot
//! delete copied records (O84). After each step the topic must have exactly the model's settings.

use super::super::history::ClusterSide::{Source, Target};
use super::session::OperatorSession;
use super::{Checked, NodeAction, check_equal};
use crate::whole::client::RequestTarget;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::{ConfigResource, resource_type};
use highwater_mirror::finding::FindingVerdict::{Differs, Excluded, Note, Unknown};
use highwater_protocol::{ErrorCode, messages as wire};

const TOPIC: &str = "conf-a";
const LATER_TOPIC: &str = "conf-b";
const RESOURCE: (i8, &str) = (resource_type::TOPIC, TOPIC);
const BROKER_DEFAULTS: (i8, &str) = (resource_type::BROKER, "");

const RETENTION: &str = "retention.ms";
const DEFAULT_RETENTION: &str = "log.retention.ms";
const MESSAGE_BYTES: &str = "max.message.bytes";
const DURABLE_ACKS: &str = "highwater.acks.durable";

const HOUR: &str = "3600000";
const DAY: &str = "86400000";
/// The default of `retention.ms`.
const WEEK: &str = "604800000";
const MONTH: &str = "2592000000";
const YEAR: &str = "31536000000";

struct SettingsCheck<'a> {
    session: &'a mut OperatorSession,
    /// The explicit settings that `TOPIC` must have in the target.
    expected: ConfigMap,
}

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    let mut check = SettingsCheck { session, expected: ConfigMap::new() };
    check.follow_topic_settings().await?;
    check.follow_defaults().await?;
    check.restart_with_other_defaults().await?;
    check.exclude_retention().await?;
    check.keep_longer().await
}

impl SettingsCheck<'_> {
    fn expect(&mut self, name: &str, value: Option<&str>) {
        self.expected.remove(name);
        self.expected.extend(value.map(|value| (name.to_owned(), value.to_owned())));
    }

    async fn settings_of(&self, name: &str) -> Option<ConfigMap> {
        let image = self.session.image(Target).await;
        Some(image.config(&ConfigResource::Topic(image.topic(name)?.id)).clone())
    }

    /// Checks the topic's settings without letting the mirror correct them first.
    async fn check_settings(&self) -> Checked {
        check_equal("the topic's settings", self.settings_of(TOPIC).await.as_ref(), Some(&self.expected))
    }

    async fn verify(&mut self) -> Checked {
        self.session.verify().await?;
        self.check_settings().await
    }

    /// Changes a setting at the source, which the mirror must copy.
    async fn change_copied(&mut self, name: &str, value: Option<&str>) -> Checked {
        self.session.configure(Source, RESOURCE, name, value).await?;
        self.expect(name, value);
        self.verify().await
    }

    async fn expect_refusal_in_target(&mut self, name: &str, value: Option<&str>) -> Checked {
        let code = self.session.try_configure(Target, RESOURCE, name, value).await?;
        check_equal("the result", code, ErrorCode::PolicyViolation)?;
        self.check_settings().await
    }

    async fn follow_topic_settings(&mut self) -> Checked {
        let copied = [(RETENTION, DAY), (MESSAGE_BYTES, "50000"), (DURABLE_ACKS, "true")];
        let throttle = "leader.replication.throttled.replicas";
        let left_behind = [(throttle, "0:1")];
        self.session.create_topic(Source, TOPIC, 1, &[&copied[..], &left_behind].concat()).await?;
        self.session.select_mirror("conf");
        self.session.define().await?;
        copied.into_iter().for_each(|(name, value)| self.expect(name, Some(value)));
        self.session.findings.expect(Note, format!("the setting {throttle} stays behind."));
        self.verify().await?;
        self.session.findings.resolve("stays behind");
        self.session.configure(Source, RESOURCE, throttle, None).await?;
        self.change_copied("segment.bytes", Some("5000")).await?;
        self.change_copied(RETENTION, None).await?;
        self.expect_refusal_in_target(RETENTION, Some(HOUR)).await?;
        self.expect_refusal_in_target(MESSAGE_BYTES, None).await?;

        // The target keeps its own throttle, a setting that is copied only once, and a usable message size.
        self.session.configure(Target, RESOURCE, throttle, Some("0:2")).await?;
        self.expect(throttle, Some("0:2"));
        self.session.configure(Source, RESOURCE, DURABLE_ACKS, Some("false")).await?;
        self.session.configure(Source, RESOURCE, MESSAGE_BYTES, Some("61")).await?;
        self.session.findings.expect(Note, format!("{DURABLE_ACKS} is true instead of false. ["));
        self.session.findings.expect(Note, "is 50000 instead of 61, which would shut all producers out.");
        self.verify().await?;
        self.session.findings.resolve_all();
        self.session.configure(Source, RESOURCE, DURABLE_ACKS, Some("true")).await?;
        self.change_copied(MESSAGE_BYTES, Some("62")).await
    }

    async fn follow_defaults(&mut self) -> Checked {
        for value in [Some(MONTH), None] {
            self.session.configure(Source, BROKER_DEFAULTS, DEFAULT_RETENTION, value).await?;
            self.expect(RETENTION, value);
            self.verify().await?;
        }
        // Retention could run before the next comparison, so the change itself must protect the topic.
        self.session.configure(Target, BROKER_DEFAULTS, DEFAULT_RETENTION, Some(DAY)).await?;
        self.expect(RETENTION, Some(WEEK));
        self.check_settings().await?;
        self.verify().await?;
        self.session.configure(Target, BROKER_DEFAULTS, DEFAULT_RETENTION, None).await?;
        self.expect(RETENTION, None);
        self.verify().await?;

        // Of two defaults for unclean elections, the safer one applies.
        let unclean = "unclean.leader.election.enable";
        for (side, expected) in [(Source, None), (Target, Some("false"))] {
            self.session.configure(side, BROKER_DEFAULTS, unclean, Some("true")).await?;
            self.expect(unclean, expected);
            self.verify().await?;
            self.session.configure(side, BROKER_DEFAULTS, unclean, None).await?;
        }
        self.expect(unclean, None);
        self.verify().await
    }

    /// The target restarts with other defaults while the mirror is paused, and the source changes meanwhile.
    async fn restart_with_other_defaults(&mut self) -> Checked {
        const REPLICAS: &str = "default.replication.factor";
        const TOMBSTONES: &str = "log.cleaner.delete.retention.ms";

        self.session.pause().await?;
        self.session.act(NodeAction::Reconfigure(&[(REPLICAS, "2"), (TOMBSTONES, WEEK)])).await;
        self.session.findings.expect(Unknown, "the active controller has not compared them");
        let status = self.session.status().await?;
        self.session.findings.check(&status.findings())?;
        self.session.findings.resolve_all();
        self.expect("delete.retention.ms", Some(DAY));
        self.verify().await?;

        self.session.configure(Source, RESOURCE, RETENTION, Some(MONTH)).await?;
        let topics =
            vec![wire::CreatePartitionsTopic { name: TOPIC.to_owned(), count: 2, assignments: None }];
        let request = wire::CreatePartitionsRequest { topics, timeout_ms: 2000, ..Default::default() };
        self.session
            .execute(Source, RequestTarget::Controller, &request, |it| it.results[0].error_code)
            .await?;
        self.session.create_topic(Source, LATER_TOPIC, 1, &[("min.insync.replicas", "3")]).await?;
        for difference in [
            "a: the source has other settings",
            "a: the source has more partitions",
            "b: only the source has it",
        ] {
            self.session.findings.expect(Differs, format!("conf-{difference}, and the copy is paused."));
        }
        self.verify().await?;
        check_equal("the partitions", self.session.topic(Target, TOPIC).await?.partitions, 1)?;
        check_equal("the mirror's topics", self.session.mirror_topics().await, [TOPIC])?;

        self.session.resume().await?;
        self.session.findings.resolve_all();
        self.session
            .findings
            .expect(Note, "conf-b: each partition has 2 replicas here, and 3 at the source.");
        self.session.findings.expect(Note, "conf-b: min.insync.replicas is 2 instead of 3.");
        self.expect(RETENTION, Some(MONTH));
        self.verify().await?;
        check_equal("the partitions", self.session.topic(Target, TOPIC).await?.partitions, 2)?;

        self.session.delete_topic(Source, LATER_TOPIC).await?;
        self.session.delete_topic(Target, LATER_TOPIC).await?;
        self.session.act(NodeAction::Reconfigure(&[(REPLICAS, "3"), (TOMBSTONES, DAY)])).await;
        self.session.findings.resolve_all();
        self.expect("delete.retention.ms", None);
        self.verify().await
    }

    async fn exclude_retention(&mut self) -> Checked {
        self.session.options.excluded_settings.push(RETENTION.to_owned());
        self.session.define().await?;
        self.session.configure(Target, RESOURCE, RETENTION, Some(DAY)).await?;
        self.expect(RETENTION, Some(DAY));
        self.session
            .findings
            .expect(Excluded, format!("is {DAY} instead of {MONTH}, by --exclude-settings."));
        self.verify().await?;

        self.session.configure(Target, RESOURCE, RETENTION, None).await?;
        self.expect(RETENTION, None);
        self.session.findings.resolve_all();
        self.session.findings.expect(Differs, "this cluster's default deletes records that the source keeps");
        self.verify().await?;

        // The topic follows the default of an excluded setting.
        self.session.configure(Target, BROKER_DEFAULTS, DEFAULT_RETENTION, Some(YEAR)).await?;
        self.session.findings.resolve_all();
        self.session
            .findings
            .expect(Excluded, format!("is {YEAR} instead of {MONTH}, by --exclude-settings."));
        self.verify().await?;
        self.session.configure(Target, BROKER_DEFAULTS, DEFAULT_RETENTION, None).await?;

        self.session.options.excluded_settings.clear();
        self.session.define().await?;
        self.session.findings.resolve_all();
        self.change_copied(RETENTION, None).await
    }

    /// With `--keep-longer`, neither cluster can lower the topic's retention.
    async fn keep_longer(&mut self) -> Checked {
        self.session.mirror.has_local_retention = true;
        self.session.define().await?;
        self.session.configure(Target, BROKER_DEFAULTS, DEFAULT_RETENTION, Some(MONTH)).await?;
        self.session
            .findings
            .expect(Excluded, format!("{RETENTION} is {MONTH} instead of ... by --keep-longer."));
        self.verify().await?;
        self.session.configure(Target, BROKER_DEFAULTS, DEFAULT_RETENTION, None).await?;
        self.expect(RETENTION, Some(MONTH));
        self.check_settings().await?;

        self.session.configure(Source, RESOURCE, RETENTION, Some(HOUR)).await?;
        self.verify().await?;
        self.expect_refusal_in_target(RETENTION, Some(DAY)).await?;
        self.session.findings.resolve_all();
        self.change_copied(RETENTION, Some(YEAR)).await?;

        self.session.configure(Source, RESOURCE, "cleanup.policy", Some("compact")).await?;
        self.session
            .findings
            .expect(Differs, "cleanup.policy is delete instead of compact, because a change could");
        // The old policy must not expire the records that the source now keeps.
        self.expect(RETENTION, Some("-1"));
        self.expect("retention.bytes", Some("-1"));
        self.session
            .findings
            .expect(Excluded, format!("{RETENTION} is -1 instead of {YEAR}, by --keep-longer."));
        self.verify().await?;
        self.session.mirror.has_local_retention = false;
        self.session.expect_refusal(self.session.define_command(), "Repeat --keep-longer").await?;
        self.session.delete_topic(Source, TOPIC).await
    }
}
