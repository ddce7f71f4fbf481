//! Tests feature levels, and the metadata records that require a minimum level.

use super::cluster::{ClusterHarness, PreviousShutdown};
use super::*;
use highwater_core::metadata::peer::BrokerRejection;

#[test]
fn features_are_updated_together_or_not_at_all() {
    let mut cluster = ClusterHarness::new(0, &[]);
    let mut registration = cluster.registration(1, 1, PreviousShutdown::Clean);
    registration.request.features.push(FeatureRange { name: "metadata.version".into(), min: 7, max: 30 });
    let plan =
        cluster.harness.controller.plan_register_broker(cluster.harness.context(), &registration, false);
    cluster.harness.commit(plan).expect("the broker id is free");
    let mut update = |name: &str, level, upgrade_type, validate_only| {
        let key = FeatureUpdateKey {
            feature: name.into(),
            max_version_level: level,
            upgrade_type,
            ..Default::default()
        };
        let request =
            UpdateFeaturesRequest { feature_updates: vec![key], validate_only, ..Default::default() };
        let plan = cluster.harness.controller.plan_update_features(&request);
        let code = cluster.harness.commit(plan).error_code;
        (code, cluster.harness.image().feature_level("metadata.version"))
    };
    assert_eq!(update("metadata.version", 31, 1, false), (ErrorCode::InvalidUpdateVersion, 0));
    assert_eq!(update("metadata.version", 30, 1, true), (ErrorCode::None, 0));
    assert_eq!(update("metadata.version", 30, 1, false), (ErrorCode::None, 30));
    assert_eq!(update("metadata.version", 29, 1, false), (ErrorCode::InvalidUpdateVersion, 30));
    assert_eq!(update("metadata.version", 29, 9, false), (ErrorCode::InvalidRequest, 30));
    assert_eq!(update("metadata.version", 29, 2, false), (ErrorCode::None, 29));
    assert_eq!(update("no.such.version", 1, 1, false), (ErrorCode::InvalidUpdateVersion, 29));
    assert_eq!(update("metadata.version", 0, 3, false), (ErrorCode::InvalidUpdateVersion, 29));
}

/// Earlier releases cannot read the metadata record that marks a replica's log as failed, and do not react to
/// log failures. The controller therefore writes that record only after level 1 of the metadata format is
/// finalized.
#[test]
fn failed_logs_are_recorded_only_once_every_broker_can_read_the_record() {
    let mut cluster = ClusterHarness::with_topic();
    cluster.force_format_level(0);
    let mut old = cluster.registration(4, 2, PreviousShutdown::Clean);
    old.request.features.clear();
    let register = |cluster: &mut ClusterHarness, registration: &BrokerRegistrationAttempt| {
        let plan =
            cluster.harness.controller.plan_register_broker(cluster.harness.context(), registration, false);
        cluster.harness.commit(plan)
    };
    register(&mut cluster, &old).expect("the broker supports every finalized level");
    let before = cluster.harness.image().clone();
    assert_eq!(cluster.report_log_health(1, true), Err(BrokerRejection::UnsupportedVersion));
    assert_eq!(cluster.finalize(1, 1), ErrorCode::InvalidUpdateVersion, "broker 4 could not read it");
    let again = cluster.harness.controller.plan_cluster("cluster", &[(FORMAT_FEATURE, FORMAT_NEWEST)]);
    cluster.harness.commit(again);
    assert_eq!(
        *cluster.harness.image(),
        before,
        "a controller of this release is elected before the others run it"
    );
    let new = cluster.registration(4, 3, PreviousShutdown::Clean);
    register(&mut cluster, &new).expect("the broker id is free");
    assert_eq!((cluster.finalize(1, 1), cluster.partition_summary().as_str()), (ErrorCode::None, "1 123 -"));
    cluster.report_log_health(1, true).expect("the broker is registered");
    assert_eq!(cluster.partition_summary(), "2 23 -");
    assert_eq!(register(&mut cluster, &old), Err(BrokerRejection::UnsupportedVersion));
    assert_eq!(cluster.finalize(0, 3), ErrorCode::InvalidUpdateVersion, "the log has such records");
}

/// Earlier releases cannot read the settings of a client metrics subscription, so these settings require level
/// 2 of the metadata format.
#[test]
fn metrics_subscriptions_are_recorded_only_once_every_broker_can_read_them() {
    let mut cluster = ClusterHarness::new(3, &[]);
    cluster.force_format_level(1);
    let set = |cluster: &mut ClusterHarness| {
        cluster.harness.alter(CLIENT_METRICS, "m", &[("interval.ms", 0, Some("100"))])
    };
    let mut old = cluster.registration(4, 1, PreviousShutdown::Clean);
    old.request.features[0].max = 1;
    let register = |cluster: &mut ClusterHarness, registration: &BrokerRegistrationAttempt| {
        let plan =
            cluster.harness.controller.plan_register_broker(cluster.harness.context(), registration, false);
        cluster.harness.commit(plan)
    };
    register(&mut cluster, &old).expect("the broker supports level 1");
    let (code, message) = set(&mut cluster);
    assert_eq!(code, ErrorCode::UnsupportedVersion);
    let message = message.expect("the error has a message");
    assert!(message.contains("level 2 of highwater.metadata.version"), "{message}");
    assert_eq!(cluster.finalize(2, 1), ErrorCode::InvalidUpdateVersion, "broker 4 could not read them");
    let new = cluster.registration(4, 2, PreviousShutdown::Clean);
    register(&mut cluster, &new).expect("the broker id is free");
    assert_eq!(cluster.finalize(2, 1), ErrorCode::None);
    assert_eq!(set(&mut cluster), (ErrorCode::None, None));
    assert_eq!(register(&mut cluster, &old), Err(BrokerRejection::UnsupportedVersion));
    for (level, upgrade_type) in [(1, 1), (1, 2), (1, 3), (0, 3)] {
        assert_eq!(
            cluster.finalize(level, upgrade_type),
            ErrorCode::InvalidUpdateVersion,
            "the level cannot be lowered"
        );
    }
}
