//! Sends requests to a healthy cluster, and compares the audit lines that they cause with the manual (O98).
//!
//! The audit ends at the first request without a response, because that request's line may appear at any time.

use super::admin::TOPIC_RESOURCE;
use super::group::commit_request;
use crate::shared::rng::Rng;
use crate::whole::audit_log::{AUDITED_CLIENT_PREFIX, AuditLogLine};
use crate::whole::client::{RequestTarget, SimClient, SimWorld, TopicInfo};
use highwater_client::Connection;
use highwater_protocol::{ErrorCode, Request, messages as wire};
use std::fmt::Display;
use std::sync::Arc;

const TOPIC: &str = "audited";
const GROUP: &str = "group-audited";
const SECRET: &str = "open-sesame";

/// The number of commits after which a connection counts as a consumer.
const AUDITED_COMMITS: usize = 10;

/// The errors after which a change may still take effect.
const INDETERMINATE: [ErrorCode; 4] = [
    ErrorCode::RequestTimedOut,
    ErrorCode::NotController,
    ErrorCode::NotCoordinator,
    ErrorCode::CoordinatorNotAvailable,
];

/// Returns the outcome of a request whose parts have the error codes `codes`.
fn outcome_of(codes: &[ErrorCode]) -> &'static str {
    let failures = codes.iter().filter(|code| code.is_error()).count();
    if failures == 0 {
        "done"
    } else if failures < codes.len() {
        "partly"
    } else if codes.iter().any(|code| INDETERMINATE.contains(code)) {
        "unknown"
    } else if codes.iter().any(|code| code.name().ends_with("AUTHORIZATION_FAILED")) {
        "denied"
    } else {
        "failed"
    }
}

/// A client that sends all its requests on one connection.
struct AuditedClient {
    client: SimClient,
    connection: Connection,
}

pub(crate) async fn audit(world: Arc<SimWorld>, rng: Rng) -> Option<()> {
    let mut client = SimClient::new(&world, rng, format!("{AUDITED_CLIENT_PREFIX}operator"));
    let connection = client.connection(RequestTarget::Coordinator(GROUP)).await?;
    // Looking the coordinator up may have created its topic.
    world.audit_log.lock().take_lines(&client.name);
    let auditor = AuditedClient { client, connection };
    let topic = auditor.create_topic().await?;
    auditor.change_settings().await?;
    auditor.delete_acls().await?;
    auditor.commit_offsets(&topic).await?;
    auditor.remove_members().await?;
    auditor.delete_topic(&topic).await
}

impl AuditedClient {
    /// Sends `request` once, and returns the response with the audit lines that it has caused.
    async fn send<R: Request + Sync>(&self, request: &R) -> Option<(R::Response, Vec<AuditLogLine>)> {
        let response = Box::pin(self.connection.send(request)).await.ok()?;
        Some((response, self.client.world.audit_log.lock().take_lines(&self.client.name)))
    }

    fn check(&self, condition: bool, description: impl Display) -> Option<()> {
        if !condition {
            self.client.world.history().report_violation("O98", description);
        }
        condition.then_some(())
    }

    fn expect_no_line(&self, subject: &str, lines: &[AuditLogLine]) -> Option<()> {
        self.check(lines.is_empty(), format_args!("{subject} is audited: {lines:?}"))
    }

    /// Checks that `lines` are one line for a request of type `R`, whose parts had the error `codes`. The logged
    /// request must contain each of `excerpts`, and no secret.
    fn expect_line<R: Request>(
        &self,
        lines: &[AuditLogLine],
        codes: &[ErrorCode],
        excerpts: &[&str],
    ) -> Option<()> {
        let outcome = outcome_of(codes);
        let is_correct = |line: &AuditLogLine| {
            let request = line.field("request").unwrap_or_default();
            let errors = line.field("errors");
            let is_named = |code: &ErrorCode| errors.is_some_and(|errors| errors.contains(code.name()));
            line.field("action") == Some(R::KEY.name())
                && line.field("outcome") == Some(outcome)
                && codes.iter().all(|code| is_named(code) == code.is_error())
                && (outcome != "partly" || line.field("response").is_some())
                && excerpts.iter().all(|excerpt| request.contains(excerpt))
                && !request.contains(SECRET)
        };
        let description = format_args!("{} with {codes:?} and {excerpts:?} is audited as {lines:?}", R::KEY);
        self.check(matches!(lines, [line] if is_correct(line)), description)
    }

    /// Creates `TOPIC` after a dry run, in a request of which another part fails.
    async fn create_topic(&self) -> Option<TopicInfo> {
        let topic = |name: &str| wire::CreatableTopic {
            name: name.to_owned(),
            num_partitions: 1,
            replication_factor: -1,
            ..Default::default()
        };
        let topics = vec![topic(TOPIC), topic("no name")];
        let request = wire::CreateTopicsRequest { topics, timeout_ms: 2000, validate_only: true };
        self.expect_no_line("a dry run", &self.send(&request).await?.1)?;
        let (response, lines) =
            self.send(&wire::CreateTopicsRequest { validate_only: false, ..request }).await?;
        let codes = Vec::from_iter(response.topics.iter().map(|topic| topic.error_code));
        let excerpts =
            [r#"{"topics":[{"name":"audited","num_partitions":1,"#, r#"}],"validate_only":false}"#];
        self.expect_line::<wire::CreateTopicsRequest>(&lines, &codes, &excerpts)?;
        self.expect_no_line("a read", &self.send(&wire::ListGroupsRequest::default()).await?.1)?;
        let created = response.topics.iter().find(|topic| !topic.error_code.is_error())?;
        Some(TopicInfo { name: TOPIC.to_owned(), id: created.topic_id, partitions: 1 })
    }

    /// Sets a known setting, a misspelt password, and a known setting whose value is a URL with credentials.
    async fn change_settings(&self) -> Option<()> {
        let url = format!("s3://key:{SECRET}@bucket");
        for (name, value, logged) in [
            ("retention.ms", "86400001", "86400001"),
            ("ssl.key.pasword", SECRET, "[hidden]"),
            ("compression.type", &url, "[hidden]"),
        ] {
            let setting = wire::IncrementalAlterConfigsRequestAlterableConfig {
                name: name.to_owned(),
                config_operation: 0,
                value: Some(value.to_owned()),
            };
            let resource = wire::IncrementalAlterConfigsRequestResource {
                resource_type: TOPIC_RESOURCE,
                resource_name: TOPIC.to_owned(),
                configs: vec![setting],
            };
            let request =
                wire::IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
            let (response, lines) = self.send(&request).await?;
            let setting = format!(r#"{{"name":"{name}","config_operation":"set","value":"{logged}"}}"#);
            self.expect_line::<wire::IncrementalAlterConfigsRequest>(
                &lines,
                &[response.responses.first()?.error_code],
                &[r#""resource_type":"topic""#, &setting],
            )?;
        }
        Some(())
    }

    /// Deletes the ACLs of `TOPIC`, of which there are none. The line must spell out the filter's codes.
    async fn delete_acls(&self) -> Option<()> {
        let filter = wire::DeleteAclsFilter {
            resource_type_filter: 2,
            resource_name_filter: Some(TOPIC.to_owned()),
            pattern_type_filter: 3,
            principal_filter: None,
            host_filter: None,
            operation: 3,
            permission_type: 1,
        };
        let (response, lines) = self.send(&wire::DeleteAclsRequest { filters: vec![filter] }).await?;
        let excerpts = [
            r#""resource_type_filter":"topic""#,
            r#""pattern_type_filter":"literal","principal_filter":null"#,
            r#""operation":"read","permission_type":"any""#,
        ];
        self.expect_line::<wire::DeleteAclsRequest>(
            &lines,
            &[response.filter_results.first()?.error_code],
            &excerpts,
        )
    }

    /// Commits without being a member. Only the first commits of such a series count as an operator's resets.
    async fn commit_offsets(&self, topic: &TopicInfo) -> Option<()> {
        let mut request = commit_request(GROUP, topic, &[(0, 0)], -1, "");
        request.topics[0].partitions[0].committed_metadata = Some(SECRET.to_owned());
        for count in 1..=AUDITED_COMMITS {
            let (response, lines) = self.send(&request).await?;
            let codes = [response.topics.first()?.partitions.first()?.error_code];
            self.expect_line::<wire::OffsetCommitRequest>(
                &lines,
                &codes,
                &[GROUP, r#""committed_offset":0}]}]"#],
            )?;
            let is_noted_correctly = lines[0].field("note").is_some() == (count == AUDITED_COMMITS);
            self.check(is_noted_correctly, format_args!("commit {count} is audited as {lines:?}"))?;
        }
        self.expect_no_line("a consumer's commit", &self.send(&request).await?.1)
    }

    /// A member that leaves gets no line, whereas an operator who removes a static member does.
    async fn remove_members(&self) -> Option<()> {
        let request = |member| wire::LeaveGroupRequest {
            group_id: GROUP.to_owned(),
            members: vec![member],
            ..Default::default()
        };
        let member = wire::MemberIdentity { member_id: "member".to_owned(), ..Default::default() };
        self.expect_no_line("a member's departure", &self.send(&request(member)).await?.1)?;
        let instance =
            wire::MemberIdentity { group_instance_id: Some("pod-1".to_owned()), ..Default::default() };
        let (response, lines) = self.send(&request(instance)).await?;
        let code = response.members.first().map_or(response.error_code, |member| member.error_code);
        self.expect_line::<wire::LeaveGroupRequest>(&lines, &[code], &["pod-1"])
    }

    /// Deletes `topic` by its id, for which the line must supply the name.
    async fn delete_topic(&self, topic: &TopicInfo) -> Option<()> {
        let topics = vec![wire::DeleteTopicState { name: None, topic_id: topic.id }];
        let request = wire::DeleteTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
        let (response, lines) = self.send(&request).await?;
        let codes = [response.responses.first()?.error_code];
        self.expect_line::<wire::DeleteTopicsRequest>(&lines, &codes, &[r#""topic":"audited""#])
    }
}
