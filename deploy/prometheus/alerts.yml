# Alert rules for Prometheus. Give each cluster a job of its own, with a name that begins with "highwater", and scrape it at least
# once a minute. The runbooks are in the manual that comes with the program; put its address before each runbook_url.
groups:
  - name: highwater-cluster
    rules:
      - alert: HighwaterNodeDown
        expr: up{job=~"highwater.*"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not respond."
          runbook_url: docs/operations.md#a-node-is-down

      - alert: HighwaterNodeStalled
        expr: highwater_metrics_age_seconds > 120
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot refresh its partition metrics. Its disk may have stalled."
          runbook_url: docs/operations.md#a-node-is-down

      - alert: HighwaterBrokerFenced
        expr: highwater_brokers{state="fenced"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The controller of {{ $labels.job }} has fenced a broker."
          runbook_url: docs/operations.md#a-node-is-down

      - alert: HighwaterNoActiveController
        expr: sum by (job) (highwater_active_controller) != 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} does not have exactly one active controller."
          runbook_url: docs/operations.md#no-controller

      - alert: HighwaterStaleMetadata
        expr: highwater_metadata_age_seconds > 5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no contact with a controller."
          runbook_url: docs/operations.md#no-controller

      - alert: HighwaterVoterMissing
        expr: highwater_quorum_voters_caught_up < highwater_quorum_voters
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A voter of {{ $labels.job }} is unreachable or lags."
          runbook_url: docs/operations.md#a-voter-is-missing

      - alert: HighwaterNodeWithoutVote
        expr: highwater_quorum_has_vote == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot vote, because the quorum has a different disk registered for its node id."
          runbook_url: docs/operations.md#a-voter-is-missing

      - alert: HighwaterLeaderlessPartitions
        expr: highwater_leaderless_partitions > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Partitions of {{ $labels.job }} have no leader, so clients cannot read or write them."
          runbook_url: docs/operations.md#partitions-without-a-leader

      - alert: HighwaterUnderMinIsr
        expr: highwater_under_min_isr_partitions > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Partitions led by {{ $labels.instance }} refuse acks=all, because too few replicas are in sync."
          runbook_url: docs/operations.md#replicas-out-of-sync

      - alert: HighwaterUnderReplicated
        expr: highwater_under_replicated_partitions > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Partitions led by {{ $labels.instance }} have a replica out of sync."
          runbook_url: docs/operations.md#replicas-out-of-sync

  - name: highwater-health
    rules:
      # The wait leaves time for a rolling restart, and for healing to replace a dead node.
      - alert: HighwaterCriticalNode
        expr: sum by (job) (highwater_critical_nodes) > 0 and sum by (job) (highwater_brokers) > 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The failure of one node would stop {{ $labels.job }}, or some of its partitions."
          runbook_url: docs/health.md#one-failure-would-stop-the-cluster

      - alert: HighwaterCriticalRack
        expr: sum by (job) (highwater_critical_racks) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The failure of one rack would stop {{ $labels.job }}, or some of its partitions."
          runbook_url: docs/health.md#one-failure-would-stop-the-cluster

      - alert: HighwaterHealingBlocked
        expr: sum by (job) (highwater_healing_blocked_moves{obstacle!="drained"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The controller of {{ $labels.job }} cannot restore some replicas."
          runbook_url: docs/health.md#healing-is-blocked

      - alert: HighwaterClockSkew
        expr: highwater_node_findings{kind="clock_skew"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} has jumped, or is far from those of the other nodes."
          runbook_url: docs/health.md#a-clock-is-wrong

      - alert: HighwaterPeerAddressUnreachable
        expr: highwater_node_findings{kind="peer_address_unreachable"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot connect to the address of a running node."
          runbook_url: docs/health.md#a-peer-address-is-unreachable

      - alert: HighwaterDuplicateNode
        expr: highwater_node_findings{kind="duplicate_node"} > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has detected that a node id is used twice."
          runbook_url: docs/health.md#two-processes-use-one-node-id

      - alert: HighwaterOfflineLogs
        expr: highwater_node_findings{kind="offline_logs"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A disk error or damage has taken logs of {{ $labels.instance }} offline."
          runbook_url: docs/health.md#logs-are-offline

      - alert: HighwaterSetAsideLogs
        expr: highwater_node_findings{kind="set_aside_logs"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has logs that the metadata do not explain."
          runbook_url: docs/health.md#logs-are-set-aside

      - alert: HighwaterCommittedRecordsTruncated
        expr: highwater_committed_truncations > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has truncated records that may have been acknowledged."
          runbook_url: docs/health.md#committed-records-were-truncated

      - alert: HighwaterUncleanElection
        expr: increase(highwater_unclean_elections_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has elected a leader that may lack acknowledged records."
          runbook_url: docs/health.md#an-election-was-unclean

      - alert: HighwaterHistoryRefused
        expr: highwater_node_findings{kind="history_refused"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses the controllers, because they lack committed metadata."
          runbook_url: docs/health.md#the-controllers-have-lost-metadata

      # Shorten both thresholds if your certificates are short-lived.
      - alert: HighwaterCertificateExpiresSoon
        expr: highwater_certificate_expiry_time_seconds - time() < 30 * 86400
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 30 days."
          runbook_url: docs/health.md#a-certificate-expires

      - alert: HighwaterCertificateExpiryImminent
        expr: highwater_certificate_expiry_time_seconds - time() < 7 * 86400
        labels:
          severity: critical
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 7 days, or has expired."
          runbook_url: docs/health.md#a-certificate-expires

      - alert: HighwaterCredentialsNotReloading
        expr: highwater_credential_reload_errors > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reload its OAuth keys or certificates."
          runbook_url: docs/health.md#keys-or-certificates-do-not-reload

  - name: highwater-disks
    rules:
      - alert: HighwaterDiskAlmostFull
        expr: highwater_disk_available_bytes / highwater_disk_total_bytes < 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Less than a tenth of the disk of {{ $labels.instance }} is free."
          runbook_url: docs/operations.md#a-disk-fills-up

      - alert: HighwaterDiskFull
        expr: highwater_disk_full == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, so the node rejects writes."
          runbook_url: docs/operations.md#a-disk-fills-up

      - alert: HighwaterDiskStalled
        expr: highwater_disk_stalled == 1
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} does not respond."
          runbook_url: docs/operations.md#slow-writes

      # Writes go to the page cache, so even a few slow ones are a fault. A healthy disk, too, has some slow syncs.
      - alert: HighwaterSlowDisk
        expr: histogram_quantile(0.99, rate(highwater_disk_write_duration_seconds_bucket[3m])) > 0.1 or histogram_quantile(0.5, rate(highwater_disk_sync_duration_seconds_bucket[3m])) > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow."
          runbook_url: docs/operations.md#slow-writes

      # A node that finds damage at its start never shows the counter at 0, so increase() alone would miss it.
      - alert: HighwaterLogDamaged
        expr: increase(highwater_log_damages_total[1h]) > 0 or (highwater_log_damages_total > 0 and time() - process_start_time_seconds < 3600)
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} has damaged records."
          runbook_url: docs/operations.md#damaged-records

      - alert: HighwaterLostRecords
        expr: highwater_lost_records_partitions > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot read records that no other replica has."
          runbook_url: docs/operations.md#damaged-records

  - name: highwater-clients
    rules:
      - alert: HighwaterSlowProduce
        expr: histogram_quantile(0.99, rate(highwater_produce_duration_seconds_bucket[3m])) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Producers wait for {{ $labels.instance }} for over a second."
          runbook_url: docs/operations.md#slow-writes

      # Set the threshold to the consumer lag that your groups can tolerate.
      - alert: HighwaterConsumerLag
        expr: highwater_group_lag_seconds > 600
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} has a consumer lag of over ten minutes."
          runbook_url: docs/operations.md#consumer-lag

      # The second clause covers a series that appears with its first loss.
      - alert: HighwaterUnreadRecordsDeleted
        expr: increase(highwater_group_expired_unread_records_total[1h]) > 0 or (highwater_group_expired_unread_records_total > 0 unless highwater_group_expired_unread_records_total offset 1h)
        labels:
          severity: warning
        annotations:
          summary: "Records were deleted before group {{ $labels.group }} had finished them."
          runbook_url: docs/consumer-groups.md#unread-records-were-deleted

      - alert: HighwaterLongTransaction
        expr: highwater_oldest_open_transaction_seconds > 120
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "An open transaction at {{ $labels.instance }} blocks read_committed consumers."
          runbook_url: docs/operations.md#a-transaction-stays-open

      - alert: HighwaterHttpFailing
        expr: sum without (route, status) (rate(highwater_http_requests_total{status=~"5.."}[5m])) > 0.05 * sum without (route, status) (rate(highwater_http_requests_total[5m]))
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} fails over 5% of its HTTP requests for records."
          runbook_url: docs/operations.md#http-requests-fail

  # The thresholds suit the default intervals: 15 minutes for records, and one minute for the metadata.
  - name: highwater-store
    rules:
      - alert: HighwaterStoreFailing
        expr: highwater_store_failing == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The object store is unreachable, or rejects requests from {{ $labels.instance }}."
          runbook_url: docs/operations.md#the-object-store-fails

      - alert: HighwaterStoreNotOwned
        expr: highwater_store_owned == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} uploads nothing, because it cannot confirm that its cluster owns the object store."
          runbook_url: docs/operations.md#the-object-store-fails

      # Allow for remote.copy.lag.ms if a topic sets it.
      - alert: HighwaterStoreUploadLag
        expr: highwater_store_upload_lag_seconds > 1800
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Records of {{ $labels.topic }} have waited for their upload for over 30 minutes."
          runbook_url: docs/operations.md#the-object-store-fails

      - alert: HighwaterStoreUploadsPaused
        expr: sum by (job, topic) (highwater_store_upload_paused_bytes) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Uploads of {{ $labels.topic }} are paused, so no backup has its new records."
          runbook_url: docs/operations.md#uploads-are-paused

      - alert: HighwaterStoreDeletionsWithheld
        expr: highwater_store_deletions_withheld == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} deletes nothing from the object store, because it may be a clone."
          runbook_url: docs/operations.md#deletions-are-withheld

      - alert: HighwaterStoreBackupLag
        expr: highwater_store_backup_lag_seconds > 600
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The backup of {{ $labels.job }} is over ten minutes behind."
          runbook_url: docs/operations.md#the-object-store-fails

      - alert: HighwaterStoreDamaged
        expr: increase(highwater_store_damages_total[1h]) > 0 or (highwater_store_damages_total > 0 and time() - process_start_time_seconds < 3600)
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has found a damaged or missing object."
          runbook_url: docs/operations.md#the-object-store-fails

  - name: highwater-mirrors
    rules:
      - alert: HighwaterMirrorStopped
        expr: highwater_mirror_partitions{state="stopped"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Mirror {{ $labels.mirror }} has stopped copying partitions."
          runbook_url: docs/operations.md#a-mirror-is-behind

      - alert: HighwaterMirrorWaiting
        expr: highwater_mirror_partitions{state=~"waiting|unknown"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Partitions of mirror {{ $labels.mirror }} wait for the source, or have no leader."
          runbook_url: docs/operations.md#a-mirror-is-behind

      - alert: HighwaterMirrorSourceFailing
        expr: highwater_mirror_source_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Mirror {{ $labels.mirror }} does not copy new topics and the offsets of groups."
          runbook_url: docs/operations.md#a-mirror-is-behind

      - alert: HighwaterMirrorDiffers
        expr: sum without (verdict) (highwater_mirror_findings{verdict=~"differs|pending"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Mirror {{ $labels.mirror }} differs from its source."
          runbook_url: docs/operations.md#a-mirror-differs-from-its-source

      - alert: HighwaterMirrorAccessDiffers
        expr: sum without (kind) (highwater_mirror_decisions{kind="acls"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Mirror {{ $labels.mirror }} has not copied a change of access."
          runbook_url: docs/operations.md#a-mirror-differs-from-its-source

      - alert: HighwaterMirrorLag
        expr: highwater_mirror_lag_seconds > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The copy of {{ $labels.topic }} is over a minute behind its source."
          runbook_url: docs/operations.md#a-mirror-is-behind

      - alert: HighwaterMirrorMissedOffsets
        expr: highwater_mirror_missed_offsets > 0
        labels:
          severity: critical
        annotations:
          summary: "The source deleted records of {{ $labels.topic }} before they were copied."
          runbook_url: docs/operations.md#a-mirror-lacks-records

      - alert: HighwaterMirrorSourceGrown
        expr: highwater_mirror_source_grown_offsets > 0
        labels:
          severity: critical
        annotations:
          summary: "A producer still writes to {{ $labels.topic }} at the source, after its promotion."
          runbook_url: docs/operations.md#a-mirror-lacks-records
