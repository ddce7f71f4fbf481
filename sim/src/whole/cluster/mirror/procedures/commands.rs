//! Checks that invalid mirror commands are refused and change nothing, that a preview changes nothing, and that a
//! paused topic copies nothing (O85).

use super::super::history::ClusterSide::{Source, Target};
use super::super::operator;
use super::session::OperatorSession;
use super::{Checked, Mismatch, check_equal};
use highwater_broker::runtime::clock::Clock;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::{Mirror, MirrorOptions};
use highwater_mirror::catalog::{SourceCatalog, SourceTopic};
use highwater_mirror::finding::FINDINGS_MAX;
use highwater_mirror::finding::FindingVerdict::Note;
use highwater_mirror::message::{
    MirrorControlReply, MirrorControlRequest, MirrorScope, encode_client_settings,
};
use highwater_mirror::status::CopyState;

const PAUSED: &str = "cmd-a";
const OTHER: &str = "cmd-b";

/// The limits that the manual and the error messages state.
const MIRRORS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 64;
const DEFINITION_BYTES_MAX: usize = 1 << 20;

pub(super) async fn run(session: &mut OperatorSession) -> Checked {
    session.create_topic(Source, PAUSED, 1, &[]).await?;
    session.create_topic(Source, OTHER, 1, &[]).await?;
    session.select_mirror("cmd");
    refuse_invalid_definitions(session).await?;
    preview(session).await?;
    session.define().await?;
    session.command_with_note(session.define_command(), "exists already, with these options").await?;
    inherit_client_settings(session).await?;
    pause_and_resume(session).await?;
    limit_mirror_count(session).await
}

fn create(name: &str, mirror: Mirror) -> MirrorControlRequest {
    MirrorControlRequest::Create { name: name.to_owned(), mirror: Box::new(mirror) }
}

async fn refuse_invalid_definitions(session: &mut OperatorSession) -> Checked {
    let valid = session.mirror.clone();
    for name in ["", "a b", &"n".repeat(NAME_BYTES_MAX + 1)] {
        session.expect_refusal(create(name, valid.clone()), "A mirror's name has 1 to 64").await?;
    }
    let long_pattern = "x".repeat(DEFINITION_BYTES_MAX);
    for (mirror, reason) in [
        (Mirror { interval_ms: 99, ..valid.clone() }, "interval lies between"),
        (Mirror { interval_ms: 3_600_001, ..valid.clone() }, "interval lies between"),
        (Mirror { bytes_per_second_max: Some(1023), ..valid.clone() }, "rate is at least 1024"),
        (
            Mirror { topics: "(".to_owned(), ..valid.clone() },
            "The pattern for topics is no regular expression",
        ),
        (Mirror { groups: long_pattern.clone(), ..valid.clone() }, "certificates can have 1 MiB together"),
        (operator::definition(session.migration.world(Target), "cmd-.*"), "is this cluster itself"),
    ] {
        session.expect_refusal(create(session.name, mirror), reason).await?;
    }
    for (options, reason) in [
        (MirrorOptions { is_tiered: true, ..Default::default() }, "--tiered needs an object store"),
        (
            MirrorOptions { excluded_acls: "[".to_owned(), ..Default::default() },
            "The pattern for excluded ACLs",
        ),
        (MirrorOptions { excluded_topics: long_pattern, ..Default::default() }, "exclusions can have 1 MiB"),
    ] {
        session.options = options;
        session.expect_refusal(session.define_command(), reason).await?;
    }
    session.options = MirrorOptions::default();
    session
        .expect_refusal(MirrorControlRequest::Pause(session.scope(&[])), "There is no mirror named 'cmd'")
        .await
}

/// Previews a mirror of a source with more unknown settings than a reply lists.
async fn preview(session: &mut OperatorSession) -> Checked {
    let settings =
        ConfigMap::from_iter((0..FINDINGS_MAX + 5).map(|number| (format!("vendor.{number}"), "1".into())));
    let topic =
        SourceTopic { name: PAUSED.to_owned(), partitions: 1, replicas: 3, settings, ..Default::default() };
    let catalog = SourceCatalog { cluster_id: "other".to_owned(), topics: vec![topic], ..Default::default() };
    let command = MirrorControlRequest::Preview {
        mirror: Box::new(session.mirror.clone()),
        options: Box::default(),
        catalog: Box::new(catalog),
    };
    let MirrorControlReply::Findings(findings) = session.command(command).await? else {
        return Err(Mismatch("the reply has no findings".to_owned()));
    };
    check_equal("the number of findings", findings.len(), FINDINGS_MAX + 1)?;
    session.findings.expect(Note, "cmd-a: the setting vendor. ... stays behind");
    session.findings.expect(Note, "There are 5 more such findings, ... [\"cmd-a\"]");
    session.findings.check(&findings)?;
    session.findings.resolve_all();
    let image = session.image(Target).await;
    check_equal(
        "the preview has created something",
        !image.mirrors().is_empty() || image.topic(PAUSED).is_some(),
        false,
    )
}

/// A definition without client settings retains the mirror's, which may be secrets, but only for the same addresses.
async fn inherit_client_settings(session: &mut OperatorSession) -> Checked {
    let bare = session.mirror.clone();
    let settings = encode_client_settings(&ConfigMap::from([("request.timeout.ms".into(), "20000".into())]));
    let first_address = bare.bootstrap.split(',').next().unwrap_or_default().to_owned();
    for (definition, expected) in [
        (Mirror { client: settings.clone(), ..bare.clone() }, &settings),
        (bare.clone(), &settings),
        (Mirror { bootstrap: first_address, ..bare.clone() }, &bare.client),
        (bare.clone(), &bare.client),
    ] {
        session.mirror = definition;
        session.define().await?;
        let image = session.image(Target).await;
        let stored = image.mirrors().get(session.name).map(|mirror| &mirror.client);
        check_equal("the mirror's client settings", stored, Some(expected))?;
    }
    Ok(())
}

async fn pause_and_resume(session: &mut OperatorSession) -> Checked {
    let resume = |scope: MirrorScope| MirrorControlRequest::Resume { scope, truncate: false };
    session.write((PAUSED, 0), 2).await?;
    session.await_copy(PAUSED).await?;
    session
        .expect_refusal(
            MirrorControlRequest::Pause(session.scope(&[PAUSED, "absent"])),
            "has no topic 'absent'",
        )
        .await?;
    session.command(MirrorControlRequest::Pause(session.scope(&[PAUSED]))).await?;
    session.await_reports(PAUSED, &|report| report.state == CopyState::Paused).await?;
    session.write((PAUSED, 0), 3).await?;
    session.write((OTHER, 0), 3).await?;
    session.await_copy(OTHER).await?;
    let report = session.await_reports(PAUSED, &|report| report.state == CopyState::Paused).await?;
    check_equal("the end of the paused copy", report.end.0, 2)?;
    check_equal("the paused copy is behind", report.lag_ms(Clock::wall()) > Some(0), true)?;
    let paused = Vec::from_iter(session.verify().await?.topics.iter().map(|topic| topic.is_paused));
    check_equal("the paused topics", paused, [true, false])?;
    session.expect_refusal(session.promote_command(&[]), "cmd-a is paused").await?;
    session.command(resume(session.scope(&[PAUSED]))).await?;
    session.await_copy(PAUSED).await?;

    // A new definition does not end the pause of the entire mirror.
    session.pause().await?;
    session.mirror.bytes_per_second_max = Some(1024);
    session.command_with_note(session.define_command(), "has the new options now").await?;
    check_equal("the mirror's rate", session.verify().await?.mirror.bytes_per_second_max, Some(1024))?;
    session.expect_refusal(resume(session.scope(&[OTHER])), "The whole mirror cmd is paused").await?;
    session.expect_refusal(session.promote_command(&[OTHER]), "cmd-b is paused").await?;
    session.resume().await?;
    session.write((OTHER, 0), 1).await?;
    session.await_copy(OTHER).await.map(drop)
}

async fn limit_mirror_count(session: &mut OperatorSession) -> Checked {
    let empty = Mirror { topics: "none-.*".to_owned(), ..session.mirror.clone() };
    for number in 1..MIRRORS_MAX {
        let name = format!("Cmd_.-{number:0>width$}", width = NAME_BYTES_MAX - "Cmd_.-".len());
        session.command_with_note(create(&name, empty.clone()), "No topic of the source matches").await?;
    }
    session.expect_refusal(create("surplus", empty), "A cluster can have 32 mirrors").await?;
    session.mirror.interval_ms = 100;
    session.command_with_note(session.define_command(), "has the new options now").await
}
