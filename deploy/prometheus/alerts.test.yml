# promtool test rules deploy/prometheus/alerts.test.yml
# By default, a test's fault starts after 30 healthy minutes. The alert must not fire before its `for` period has passed.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: NodeDown
    interval: 1m
    input_series:
      - { series: 'up{job="highwater",instance="n1"}', values: 1x30 0x60 }
      - { series: 'up{job="other",instance="n1"}', values: 0x91 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterNodeDown, exp_alerts: [] }
      - { eval_time: 32m, alertname: HighwaterNodeDown, exp_alerts: [] }
      - eval_time: 33m
        alertname: HighwaterNodeDown
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 does not respond.
              runbook_url: docs/operations.md#a-node-is-down

  - name: NodeStalled
    interval: 1m
    input_series:
      - { series: 'highwater_metrics_age_seconds{job="highwater",instance="n1"}', values: 65x30 200x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterNodeStalled, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterNodeStalled, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterNodeStalled
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 cannot refresh its partition metrics. Its disk may have stalled.
              runbook_url: docs/operations.md#a-node-is-down

  - name: BrokerFenced
    interval: 1m
    input_series:
      - { series: 'highwater_brokers{job="highwater",instance="n1",state="fenced"}', values: 0x30 1x60 }
      - { series: 'highwater_brokers{job="highwater",instance="n1",state="active"}', values: 3x30 2x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterBrokerFenced, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterBrokerFenced, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterBrokerFenced
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, state: fenced }
            exp_annotations:
              summary: The controller of highwater has fenced a broker.
              runbook_url: docs/operations.md#a-node-is-down

  - name: NoActiveController
    interval: 1m
    input_series:
      - { series: 'highwater_active_controller{job="highwater",instance="n1"}', values: 1x30 0x60 }
      - { series: 'highwater_active_controller{job="highwater",instance="n2"}', values: 0x91 }
      - { series: 'highwater_active_controller{job="highwater-staging",instance="s1"}', values: 1x91 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterNoActiveController, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterNoActiveController, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterNoActiveController
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater }
            exp_annotations:
              summary: highwater does not have exactly one active controller.
              runbook_url: docs/operations.md#no-controller

  - name: StaleMetadata
    interval: 1m
    input_series:
      - { series: 'highwater_metadata_age_seconds{job="highwater",instance="n1"}', values: 0.3x30 20x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterStaleMetadata, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterStaleMetadata, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterStaleMetadata
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 has no contact with a controller.
              runbook_url: docs/operations.md#no-controller

  - name: VoterMissing
    interval: 1m
    input_series:
      - { series: 'highwater_quorum_voters_caught_up{job="highwater",instance="n1"}', values: 3x30 2x60 }
      - { series: 'highwater_quorum_voters{job="highwater",instance="n1"}', values: 3x30 3x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterVoterMissing, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterVoterMissing, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterVoterMissing
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: A voter of highwater is unreachable or lags.
              runbook_url: docs/operations.md#a-voter-is-missing

  - name: NodeWithoutVote
    interval: 1m
    input_series:
      - { series: 'highwater_quorum_has_vote{job="highwater",instance="n1"}', values: 1x30 0x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterNodeWithoutVote, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterNodeWithoutVote, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterNodeWithoutVote
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 cannot vote, because the quorum has a different disk registered for its node id.
              runbook_url: docs/operations.md#a-voter-is-missing

  - name: LeaderlessPartitions
    interval: 1m
    input_series:
      - { series: 'highwater_leaderless_partitions{job="highwater",instance="n1"}', values: 0x30 2x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterLeaderlessPartitions, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterLeaderlessPartitions, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterLeaderlessPartitions
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: Partitions of highwater have no leader, so clients cannot read or write them.
              runbook_url: docs/operations.md#partitions-without-a-leader

  - name: UnderMinIsr
    interval: 1m
    input_series:
      - { series: 'highwater_under_min_isr_partitions{job="highwater",instance="n1"}', values: 0x30 2x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterUnderMinIsr, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterUnderMinIsr, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterUnderMinIsr
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: Partitions led by n1 refuse acks=all, because too few replicas are in sync.
              runbook_url: docs/operations.md#replicas-out-of-sync

  - name: UnderReplicated
    interval: 1m
    input_series:
      - { series: 'highwater_under_replicated_partitions{job="highwater",instance="n1"}', values: 0x30 2x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterUnderReplicated, exp_alerts: [] }
      - { eval_time: 45m, alertname: HighwaterUnderReplicated, exp_alerts: [] }
      - eval_time: 46m
        alertname: HighwaterUnderReplicated
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: Partitions led by n1 have a replica out of sync.
              runbook_url: docs/operations.md#replicas-out-of-sync

  - name: DiskAlmostFull
    interval: 1m
    input_series:
      - { series: 'highwater_disk_available_bytes{job="highwater",instance="n1"}', values: 110x30 90x60 }
      - { series: 'highwater_disk_total_bytes{job="highwater",instance="n1"}', values: 1000x30 1000x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterDiskAlmostFull, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterDiskAlmostFull, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterDiskAlmostFull
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: Less than a tenth of the disk of n1 is free.
              runbook_url: docs/operations.md#a-disk-fills-up

  - name: DiskFull
    interval: 1m
    input_series:
      - { series: 'highwater_disk_full{job="highwater",instance="n1"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterDiskFull, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterDiskFull, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: The disk of n1 is full, so the node rejects writes.
              runbook_url: docs/operations.md#a-disk-fills-up

  - name: DiskStalled
    interval: 1m
    input_series:
      - { series: 'highwater_disk_stalled{job="highwater",instance="n1"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterDiskStalled, exp_alerts: [] }
      - eval_time: 31m
        alertname: HighwaterDiskStalled
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: The disk of n1 does not respond.
              runbook_url: docs/operations.md#slow-writes

  - name: SlowDisk
    interval: 1m
    input_series:
      - { series: 'highwater_disk_write_duration_seconds_bucket{job="highwater",instance="n1",le="0.1"}', values: 0+100x30 3000x60 }
      - { series: 'highwater_disk_write_duration_seconds_bucket{job="highwater",instance="n1",le="0.5"}', values: 0+100x91 }
      - { series: 'highwater_disk_write_duration_seconds_bucket{job="highwater",instance="n1",le="+Inf"}', values: 0+100x91 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterSlowDisk, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterSlowDisk, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterSlowDisk
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: The disk of n1 is slow.
              runbook_url: docs/operations.md#slow-writes

  - name: SlowDisk, by its syncs
    interval: 1m
    input_series:
      - { series: 'highwater_disk_sync_duration_seconds_bucket{job="highwater",instance="n1",le="0.25"}', values: 0+100x30 3000x60 }
      - { series: 'highwater_disk_sync_duration_seconds_bucket{job="highwater",instance="n1",le="0.5"}', values: 0+100x91 }
      - { series: 'highwater_disk_sync_duration_seconds_bucket{job="highwater",instance="n1",le="+Inf"}', values: 0+100x91 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterSlowDisk, exp_alerts: [] }
      - eval_time: 38m
        alertname: HighwaterSlowDisk
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: The disk of n1 is slow.
              runbook_url: docs/operations.md#slow-writes

  - name: SlowDisk, not for a minority of slow syncs
    interval: 1m
    input_series:
      - { series: 'highwater_disk_sync_duration_seconds_bucket{job="highwater",instance="n1",le="0.25"}', values: 0+70x60 }
      - { series: 'highwater_disk_sync_duration_seconds_bucket{job="highwater",instance="n1",le="2.5"}', values: 0+100x60 }
      - { series: 'highwater_disk_sync_duration_seconds_bucket{job="highwater",instance="n1",le="+Inf"}', values: 0+100x60 }
    alert_rule_test:
      - { eval_time: 60m, alertname: HighwaterSlowDisk, exp_alerts: [] }

  - name: LogDamaged
    interval: 1m
    input_series:
      - { series: 'highwater_log_damages_total{job="highwater",instance="n1"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterLogDamaged, exp_alerts: [] }
      - eval_time: 31m
        alertname: HighwaterLogDamaged
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: The disk of n1 has damaged records.
              runbook_url: docs/operations.md#damaged-records

  - name: LogDamaged, for an hour if it was found before the first scrape
    interval: 1m
    input_series:
      - { series: 'highwater_log_damages_total{job="highwater",instance="n1"}', values: 1x90 }
      - { series: 'process_start_time_seconds{job="highwater",instance="n1"}', values: 0x90 }
    alert_rule_test:
      - { eval_time: 70m, alertname: HighwaterLogDamaged, exp_alerts: [] }
      - eval_time: 5m
        alertname: HighwaterLogDamaged
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: The disk of n1 has damaged records.
              runbook_url: docs/operations.md#damaged-records

  - name: LostRecords
    interval: 1m
    input_series:
      - { series: 'highwater_lost_records_partitions{job="highwater",instance="n1"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterLostRecords, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterLostRecords, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterLostRecords
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 cannot read records that no other replica has.
              runbook_url: docs/operations.md#damaged-records

  - name: SlowProduce
    interval: 1m
    input_series:
      - { series: 'highwater_produce_duration_seconds_bucket{job="highwater",instance="n1",le="1.0"}', values: 0+100x30 3000x60 }
      - { series: 'highwater_produce_duration_seconds_bucket{job="highwater",instance="n1",le="2.5"}', values: 0+100x91 }
      - { series: 'highwater_produce_duration_seconds_bucket{job="highwater",instance="n1",le="+Inf"}', values: 0+100x91 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterSlowProduce, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterSlowProduce, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterSlowProduce
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: Producers wait for n1 for over a second.
              runbook_url: docs/operations.md#slow-writes

  - name: ConsumerLag
    interval: 1m
    input_series:
      - { series: 'highwater_group_lag_seconds{job="highwater",instance="n1",group="billing"}', values: 590x30 700x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterConsumerLag, exp_alerts: [] }
      - { eval_time: 40m, alertname: HighwaterConsumerLag, exp_alerts: [] }
      - eval_time: 41m
        alertname: HighwaterConsumerLag
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, group: billing }
            exp_annotations:
              summary: Group billing has a consumer lag of over ten minutes.
              runbook_url: docs/operations.md#consumer-lag

  - name: UnreadRecordsDeleted
    interval: 1m
    input_series:
      - { series: 'highwater_group_expired_unread_records_total{job="highwater",instance="n1",group="billing"}', values: 0x70 5x90 }
      - { series: 'highwater_group_expired_unread_records_total{job="highwater",instance="n1",group="cooks"}', values: _x70 5x90 }
    alert_rule_test:
      - { eval_time: 65m, alertname: HighwaterUnreadRecordsDeleted, exp_alerts: [] }
      - eval_time: 75m
        alertname: HighwaterUnreadRecordsDeleted
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, group: billing }
            exp_annotations:
              summary: Records were deleted before group billing had finished them.
              runbook_url: docs/consumer-groups.md#unread-records-were-deleted
          - exp_labels: { severity: warning, job: highwater, instance: n1, group: cooks }
            exp_annotations:
              summary: Records were deleted before group cooks had finished them.
              runbook_url: docs/consumer-groups.md#unread-records-were-deleted
      - { eval_time: 140m, alertname: HighwaterUnreadRecordsDeleted, exp_alerts: [] }

  - name: LongTransaction
    interval: 1m
    input_series:
      - { series: 'highwater_oldest_open_transaction_seconds{job="highwater",instance="n1"}', values: 60x30 130x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterLongTransaction, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterLongTransaction, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterLongTransaction
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: An open transaction at n1 blocks read_committed consumers.
              runbook_url: docs/operations.md#a-transaction-stays-open

  - name: StoreFailing
    interval: 1m
    input_series:
      - { series: 'highwater_store_failing{job="highwater",instance="n1"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterStoreFailing, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterStoreFailing, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterStoreFailing
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: The object store is unreachable, or rejects requests from n1.
              runbook_url: docs/operations.md#the-object-store-fails

  - name: StoreNotOwned
    interval: 1m
    input_series:
      - { series: 'highwater_store_owned{job="highwater",instance="n1"}', values: 1x30 0x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterStoreNotOwned, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterStoreNotOwned, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterStoreNotOwned
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 uploads nothing, because it cannot confirm that its cluster owns the object store.
              runbook_url: docs/operations.md#the-object-store-fails

  - name: StoreUploadLag
    interval: 1m
    input_series:
      - { series: 'highwater_store_upload_lag_seconds{job="highwater",instance="n1",topic="orders"}', values: 900x30 1900x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterStoreUploadLag, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterStoreUploadLag, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterStoreUploadLag
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, topic: orders }
            exp_annotations:
              summary: Records of orders have waited for their upload for over 30 minutes.
              runbook_url: docs/operations.md#the-object-store-fails

  # The partition's leader changes during the pause. The idle topic has no new records.
  - name: StoreUploadsPaused
    interval: 1m
    input_series:
      - { series: 'highwater_store_upload_paused_bytes{job="highwater",instance="n1",topic="orders"}', values: 0x9 500x10 stale }
      - { series: 'highwater_store_upload_paused_bytes{job="highwater",instance="n2",topic="orders"}', values: _x21 500x29 0x10 }
      - { series: 'highwater_store_upload_paused_bytes{job="highwater",instance="n1",topic="idle"}', values: 0x60 }
    alert_rule_test:
      - { eval_time: 39m, alertname: HighwaterStoreUploadsPaused, exp_alerts: [] }
      - eval_time: 40m
        alertname: HighwaterStoreUploadsPaused
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, topic: orders }
            exp_annotations:
              summary: Uploads of orders are paused, so no backup has its new records.
              runbook_url: docs/operations.md#uploads-are-paused
      - { eval_time: 52m, alertname: HighwaterStoreUploadsPaused, exp_alerts: [] }

  - name: StoreDeletionsWithheld
    interval: 1m
    input_series:
      - { series: 'highwater_store_deletions_withheld{job="highwater",instance="n1"}', values: 0x9 1x30 }
    alert_rule_test:
      - { eval_time: 24m, alertname: HighwaterStoreDeletionsWithheld, exp_alerts: [] }
      - eval_time: 25m
        alertname: HighwaterStoreDeletionsWithheld
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 deletes nothing from the object store, because it may be a clone.
              runbook_url: docs/operations.md#deletions-are-withheld

  - name: StoreBackupLag
    interval: 1m
    input_series:
      - { series: 'highwater_store_backup_lag_seconds{job="highwater",instance="n1"}', values: 60x30 700x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterStoreBackupLag, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterStoreBackupLag, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterStoreBackupLag
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: The backup of highwater is over ten minutes behind.
              runbook_url: docs/operations.md#the-object-store-fails

  - name: StoreDamaged
    interval: 1m
    input_series:
      - { series: 'highwater_store_damages_total{job="highwater",instance="n1"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterStoreDamaged, exp_alerts: [] }
      - eval_time: 31m
        alertname: HighwaterStoreDamaged
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 has found a damaged or missing object.
              runbook_url: docs/operations.md#the-object-store-fails

  - name: StoreDamaged, for an hour if it was found before the first scrape
    interval: 1m
    input_series:
      - { series: 'highwater_store_damages_total{job="highwater",instance="n1"}', values: 1x90 }
      - { series: 'process_start_time_seconds{job="highwater",instance="n1"}', values: 0x90 }
    alert_rule_test:
      - { eval_time: 70m, alertname: HighwaterStoreDamaged, exp_alerts: [] }
      - eval_time: 5m
        alertname: HighwaterStoreDamaged
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 has found a damaged or missing object.
              runbook_url: docs/operations.md#the-object-store-fails

  - name: MirrorStopped
    interval: 1m
    input_series:
      - { series: 'highwater_mirror_partitions{job="highwater",instance="n1",mirror="old",state="stopped"}', values: 0x30 1x60 }
      - { series: 'highwater_mirror_partitions{job="highwater",instance="n1",mirror="old",state="copying"}', values: 6x30 5x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterMirrorStopped, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterMirrorStopped, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterMirrorStopped
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1, mirror: old, state: stopped }
            exp_annotations:
              summary: Mirror old has stopped copying partitions.
              runbook_url: docs/operations.md#a-mirror-is-behind

  - name: MirrorWaiting
    interval: 1m
    input_series:
      - { series: 'highwater_mirror_partitions{job="highwater",instance="n1",mirror="old",state="waiting"}', values: 0x30 1x60 }
      - { series: 'highwater_mirror_partitions{job="highwater",instance="n1",mirror="old",state="paused"}', values: 6x30 5x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterMirrorWaiting, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterMirrorWaiting, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterMirrorWaiting
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, mirror: old, state: waiting }
            exp_annotations:
              summary: Partitions of mirror old wait for the source, or have no leader.
              runbook_url: docs/operations.md#a-mirror-is-behind

  - name: MirrorSourceFailing
    interval: 1m
    input_series:
      - { series: 'highwater_mirror_source_failing{job="highwater",instance="n1",mirror="old"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterMirrorSourceFailing, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterMirrorSourceFailing, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterMirrorSourceFailing
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, mirror: old }
            exp_annotations:
              summary: Mirror old does not copy new topics and the offsets of groups.
              runbook_url: docs/operations.md#a-mirror-is-behind

  - name: MirrorLag
    interval: 1m
    input_series:
      - { series: 'highwater_mirror_lag_seconds{job="highwater",instance="n1",mirror="old",topic="orders"}', values: 5x30 90x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterMirrorLag, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterMirrorLag, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterMirrorLag
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, mirror: old, topic: orders }
            exp_annotations:
              summary: The copy of orders is over a minute behind its source.
              runbook_url: docs/operations.md#a-mirror-is-behind

  - name: MirrorMissedOffsets
    interval: 1m
    input_series:
      - { series: 'highwater_mirror_missed_offsets{job="highwater",instance="n1",mirror="old",topic="orders"}', values: 0x30 40x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterMirrorMissedOffsets, exp_alerts: [] }
      - eval_time: 31m
        alertname: HighwaterMirrorMissedOffsets
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1, mirror: old, topic: orders }
            exp_annotations:
              summary: The source deleted records of orders before they were copied.
              runbook_url: docs/operations.md#a-mirror-lacks-records

  - name: MirrorDiffers
    interval: 1m
    input_series:
      - { series: 'highwater_mirror_findings{job="highwater",instance="n1",mirror="old",verdict="differs"}', values: 0x30 1x60 }
      - { series: 'highwater_mirror_findings{job="highwater",instance="n1",mirror="old",verdict="unknown"}', values: 1x90 }
    alert_rule_test:
      - { eval_time: 45m, alertname: HighwaterMirrorDiffers, exp_alerts: [] }
      - eval_time: 46m
        alertname: HighwaterMirrorDiffers
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, mirror: old }
            exp_annotations:
              summary: Mirror old differs from its source.
              runbook_url: docs/operations.md#a-mirror-differs-from-its-source

  - name: MirrorAccessDiffers
    interval: 1m
    input_series:
      - { series: 'highwater_mirror_decisions{job="highwater",instance="n1",mirror="old",kind="acls"}', values: 0x30 1x60 }
      - { series: 'highwater_mirror_decisions{job="highwater",instance="n1",mirror="old",kind="offsets"}', values: 1x90 }
    alert_rule_test:
      - { eval_time: 45m, alertname: HighwaterMirrorAccessDiffers, exp_alerts: [] }
      - eval_time: 46m
        alertname: HighwaterMirrorAccessDiffers
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, mirror: old }
            exp_annotations:
              summary: Mirror old has not copied a change of access.
              runbook_url: docs/operations.md#a-mirror-differs-from-its-source

  - name: MirrorSourceGrown
    interval: 1m
    input_series:
      - { series: 'highwater_mirror_source_grown_offsets{job="highwater",instance="n1",mirror="old",topic="orders"}', values: 0x30 40x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterMirrorSourceGrown, exp_alerts: [] }
      - eval_time: 31m
        alertname: HighwaterMirrorSourceGrown
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1, mirror: old, topic: orders }
            exp_annotations:
              summary: A producer still writes to orders at the source, after its promotion.
              runbook_url: docs/operations.md#a-mirror-lacks-records

  - name: HttpFailing
    interval: 1m
    input_series:
      - { series: 'highwater_http_requests_total{job="highwater",instance="n1",route="produce",status="200"}', values: 0+100x90 }
      - { series: 'highwater_http_requests_total{job="highwater",instance="n1",route="produce",status="422"}', values: 0+100x90 }
      - { series: 'highwater_http_requests_total{job="highwater",instance="n1",route="produce",status="503"}', values: 0x30 100+100x60 }
    alert_rule_test:
      - { eval_time: 40m, alertname: HighwaterHttpFailing, exp_alerts: [] }
      - eval_time: 41m
        alertname: HighwaterHttpFailing
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 fails over 5% of its HTTP requests for records.
              runbook_url: docs/operations.md#http-requests-fail

  - name: CriticalNode
    interval: 1m
    input_series:
      - { series: 'highwater_critical_nodes{job="highwater",instance="n1",consequence="writes_stop"}', values: 0x30 2x60 }
      - { series: 'highwater_brokers{job="highwater",instance="n1",state="active"}', values: 3x91 }
      - { series: 'highwater_critical_nodes{job="highwater-single",instance="s1",consequence="quorum_lost"}', values: 1x91 }
      - { series: 'highwater_brokers{job="highwater-single",instance="s1",state="active"}', values: 1x91 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterCriticalNode, exp_alerts: [] }
      - { eval_time: 60m, alertname: HighwaterCriticalNode, exp_alerts: [] }
      - eval_time: 61m
        alertname: HighwaterCriticalNode
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater }
            exp_annotations:
              summary: The failure of one node would stop highwater, or some of its partitions.
              runbook_url: docs/health.md#one-failure-would-stop-the-cluster

  - name: CriticalRack
    interval: 1m
    input_series:
      - { series: 'highwater_critical_racks{job="highwater",instance="n1",consequence="quorum_lost"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterCriticalRack, exp_alerts: [] }
      - { eval_time: 60m, alertname: HighwaterCriticalRack, exp_alerts: [] }
      - eval_time: 61m
        alertname: HighwaterCriticalRack
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater }
            exp_annotations:
              summary: The failure of one rack would stop highwater, or some of its partitions.
              runbook_url: docs/health.md#one-failure-would-stop-the-cluster

  - name: HealingBlocked
    interval: 1m
    input_series:
      - { series: 'highwater_healing_blocked_moves{job="highwater",instance="n1",obstacle="no_space"}', values: 0x30 4x60 }
      - { series: 'highwater_healing_blocked_moves{job="highwater",instance="n1",obstacle="drained"}', values: 4x91 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterHealingBlocked, exp_alerts: [] }
      - { eval_time: 45m, alertname: HighwaterHealingBlocked, exp_alerts: [] }
      - eval_time: 46m
        alertname: HighwaterHealingBlocked
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater }
            exp_annotations:
              summary: The controller of highwater cannot restore some replicas.
              runbook_url: docs/health.md#healing-is-blocked

  - name: ClockSkew
    interval: 1m
    input_series:
      - { series: 'highwater_node_findings{job="highwater",instance="n1",kind="clock_skew"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterClockSkew, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterClockSkew, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterClockSkew
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, kind: clock_skew }
            exp_annotations:
              summary: The clock of n1 has jumped, or is far from those of the other nodes.
              runbook_url: docs/health.md#a-clock-is-wrong

  - name: PeerAddressUnreachable
    interval: 1m
    input_series:
      - { series: 'highwater_node_findings{job="highwater",instance="n1",kind="peer_address_unreachable"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterPeerAddressUnreachable, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterPeerAddressUnreachable, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterPeerAddressUnreachable
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, kind: peer_address_unreachable }
            exp_annotations:
              summary: n1 cannot connect to the address of a running node.
              runbook_url: docs/health.md#a-peer-address-is-unreachable

  - name: DuplicateNode
    interval: 1m
    input_series:
      - { series: 'highwater_node_findings{job="highwater",instance="n1",kind="duplicate_node"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterDuplicateNode, exp_alerts: [] }
      - eval_time: 31m
        alertname: HighwaterDuplicateNode
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, kind: duplicate_node }
            exp_annotations:
              summary: n1 has detected that a node id is used twice.
              runbook_url: docs/health.md#two-processes-use-one-node-id

  - name: SetAsideLogs
    interval: 1m
    input_series:
      - { series: 'highwater_node_findings{job="highwater",instance="n1",kind="set_aside_logs"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterSetAsideLogs, exp_alerts: [] }
      - { eval_time: 35m, alertname: HighwaterSetAsideLogs, exp_alerts: [] }
      - eval_time: 36m
        alertname: HighwaterSetAsideLogs
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1, kind: set_aside_logs }
            exp_annotations:
              summary: n1 has logs that the metadata do not explain.
              runbook_url: docs/health.md#logs-are-set-aside

  - name: CommittedRecordsTruncated
    interval: 1m
    input_series:
      - { series: 'highwater_committed_truncations{job="highwater",instance="n1"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterCommittedRecordsTruncated, exp_alerts: [] }
      - eval_time: 31m
        alertname: HighwaterCommittedRecordsTruncated
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 has truncated records that may have been acknowledged.
              runbook_url: docs/health.md#committed-records-were-truncated

  - name: UncleanElection
    interval: 1m
    input_series:
      - { series: 'highwater_unclean_elections_total{job="highwater",instance="n1"}', values: 0x30 1x90 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterUncleanElection, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterUncleanElection
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 has elected a leader that may lack acknowledged records.
              runbook_url: docs/health.md#an-election-was-unclean
      - { eval_time: 100m, alertname: HighwaterUncleanElection, exp_alerts: [] }

  - name: OfflineLogs
    interval: 1m
    input_series:
      - { series: 'highwater_node_findings{job="highwater",instance="n1",kind="offline_logs"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 31m, alertname: HighwaterOfflineLogs, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterOfflineLogs
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1, kind: offline_logs }
            exp_annotations:
              summary: A disk error or damage has taken logs of n1 offline.
              runbook_url: docs/health.md#logs-are-offline

  - name: HistoryRefused
    interval: 1m
    input_series:
      - { series: 'highwater_node_findings{job="highwater",instance="n1",kind="history_refused"}', values: 0x30 1x60 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterHistoryRefused, exp_alerts: [] }
      - { eval_time: 31m, alertname: HighwaterHistoryRefused, exp_alerts: [] }
      - eval_time: 32m
        alertname: HighwaterHistoryRefused
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1, kind: history_refused }
            exp_annotations:
              summary: n1 refuses the controllers, because they lack committed metadata.
              runbook_url: docs/health.md#the-controllers-have-lost-metadata

  - name: CertificateExpiresSoon
    interval: 1m
    input_series:
      - { series: 'highwater_certificate_expiry_time_seconds{job="highwater",instance="n1"}', values: 2593830x91 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterCertificateExpiresSoon, exp_alerts: [] }
      - eval_time: 31m
        alertname: HighwaterCertificateExpiresSoon
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: A certificate of n1 expires within 30 days.
              runbook_url: docs/health.md#a-certificate-expires

  - name: CredentialsNotReloading
    interval: 1m
    input_series:
      - { series: 'highwater_credential_reload_errors{job="highwater",instance="n1"}', values: 0 1 0 1x10 }
    alert_rule_test:
      - { eval_time: 4m, alertname: HighwaterCredentialsNotReloading, exp_alerts: [] }
      - eval_time: 6m
        alertname: HighwaterCredentialsNotReloading
        exp_alerts:
          - exp_labels: { severity: warning, job: highwater, instance: n1 }
            exp_annotations:
              summary: n1 cannot reload its OAuth keys or certificates.
              runbook_url: docs/health.md#keys-or-certificates-do-not-reload

  - name: CertificateExpiryImminent
    interval: 1m
    input_series:
      - { series: 'highwater_certificate_expiry_time_seconds{job="highwater",instance="n1"}', values: 606630x91 }
    alert_rule_test:
      - { eval_time: 30m, alertname: HighwaterCertificateExpiryImminent, exp_alerts: [] }
      - eval_time: 31m
        alertname: HighwaterCertificateExpiryImminent
        exp_alerts:
          - exp_labels: { severity: critical, job: highwater, instance: n1 }
            exp_annotations:
              summary: A certificate of n1 expires within 7 days, or has expired.
              runbook_url: docs/health.md#a-certificate-expires
