# Prometheus alert rules for Ottla; see monitoring.md.
# They expect one scrape job per cluster, with a name that starts with "ottla".
groups:
  - name: ottla-cluster
    rules:
      - alert: OttlaNoActiveController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount{job=~"ottla.*"}) != 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} active controllers instead of 1"
          description: >-
            With none, the controller quorum is lost and replicated partitions reject writes: start the voters that are down.
            With several, the nodes have formed separate clusters.

      - alert: OttlaOfflinePartitions
        expr: sum by (job) (kafka_controller_kafkacontroller_offlinepartitionscount{job=~"ottla.*"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader"
          description: "`ottla doctor` names the brokers that they wait for."

      - alert: OttlaUnderMinIsr
        expr: sum by (job) (kafka_server_replicamanager_underminisrpartitioncount{job=~"ottla.*"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} reject writes with acks=all"
          description: Their ISR is smaller than min.insync.replicas. Start the brokers of the missing replicas.

      - alert: OttlaUncleanLeaderElection
        # The second term covers an election between a node's start and its first scrape.
        expr: >-
          increase(kafka_controller_controllerstats_uncleanleaderelections_total{job=~"ottla.*"}[15m]) > 0
          or kafka_controller_controllerstats_uncleanleaderelections_total{job=~"ottla.*"} > 0
          and changes(process_start_time_seconds{job=~"ottla.*"}[15m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} elected a leader that may lack acknowledged records"
          description: "The log of {{ $labels.instance }} lists the partitions."

      - alert: OttlaUnderReplicatedPartitions
        expr: sum by (job) (kafka_server_replicamanager_underreplicatedpartitions{job=~"ottla.*"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} are under-replicated"
          description: "`ottla doctor` names the brokers that are missing from the ISR. Do not restart another broker."

      - alert: OttlaBrokerFenced
        expr: sum by (job) (kafka_controller_kafkacontroller_fencedbrokercount{job=~"ottla.*"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} brokers of {{ $labels.job }} are fenced"
          description: Start them. `ottla doctor` says how to replace or remove those that are gone for good.

      - alert: OttlaBackupBehind
        # Not the age of the newest restore point, which also grows while nothing changes.
        expr: >-
          max by (job) (ottla_backup_lag_seconds{job=~"ottla.*"}
          > ottla_backup_interval_seconds{job=~"ottla.*"} + 300)
        labels: { severity: critical }
        annotations:
          summary: "Changes of the last {{ $value | humanizeDuration }} in {{ $labels.job }} cannot be restored"
          description: "`ottla doctor` gives the cause. The local logs grow meanwhile."

      - alert: OttlaBucketFailing
        expr: sum by (job) (increase(ottla_remote_request_errors_total{job=~"ottla.*"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Requests of {{ $labels.job }} to its bucket keep failing"
          description: "`ottla doctor` gives the cause. Tiered topics fill the disks meanwhile, and their old records may be unreadable."

  - name: ottla-nodes
    rules:
      - alert: OttlaNodeDown
        expr: up{job=~"ottla.*"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: The node is down, or ottla.metrics.listener cannot be reached.

      - alert: OttlaNodeNotReady
        expr: ottla_ready{job=~"ottla.*"} == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} runs but does not serve"
          description: Its /readyz gives the reason.

      - alert: OttlaRecordsRefused
        expr: >-
          ottla_problems{job=~"ottla.*", severity="error"} > 0
          and on (job, instance) ottla_ready{job=~"ottla.*"} == 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses records for partitions that it leads ({{ $labels.kind }})"
          description: "`ottla doctor` names the cause and the remedy."

      - alert: OttlaBrokerProblem
        # The bucket has its own alerts.
        expr: ottla_problems{job=~"ottla.*", severity="warning", kind!="bucket"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} needs an operator ({{ $labels.kind }})"
          description: "`ottla doctor` names the cause and the remedy."

      - alert: OttlaLogDirectoryOffline
        expr: ottla_log_dir_online{job=~"ottla.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.dir }} on {{ $labels.instance }} is offline"
          description: Repair or replace the disk, then restart the broker.

      - alert: OttlaOfflineReplicas
        expr: kafka_server_replicamanager_offlinereplicacount{job=~"ottla.*"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} have failed"
          description: The broker's log gives the cause. They stay offline until it restarts.

      - alert: OttlaDiskSpaceLow
        expr: ottla_log_dir_free_bytes{job=~"ottla.*"} / ottla_log_dir_size_bytes{job=~"ottla.*"} < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.dir }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free"
          description: Lower the retention, delete records, or enlarge the disk.

      - alert: OttlaLogDamaged
        expr: ottla_log_damaged_partitions{job=~"ottla.*"} > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has damaged logs that it has not been able to repair"
          description: ottla doctor lists the offsets, and says whether another replica may have them.

      - alert: OttlaLogRepaired
        # The second term covers a repair between a node's start and its first scrape.
        expr: >-
          increase(ottla_log_repairs_total{job=~"ottla.*"}[1h]) > 0
          or ottla_log_repairs_total{job=~"ottla.*"} > 0
          and changes(process_start_time_seconds{job=~"ottla.*"}[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has repaired a damaged log from another replica"
          description: Its disk may be failing. Check the kernel log, and run ottla scrub.

      - alert: OttlaLogCleanerStuck
        expr: >-
          sum by (job, instance) (kafka_log_logcleanermanager_uncleanable_partitions_count{job=~"ottla.*"}) > 0
          or on (job, instance) ottla_log_cleaner_stalled_seconds{job=~"ottla.*"} > 300
          or on (job, instance) ottla_log_cleaner_running{job=~"ottla.*"} == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not compact some of its logs"
          description: They grow until the disk is full. `ottla doctor` names the partitions and the cause.

  - name: ottla-consumers
    rules:
      - alert: OttlaHangingTransaction
        expr: sum by (job) (kafka_server_replicamanager_partitionswithlatetransactionscount{job=~"ottla.*"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "An overdue transaction blocks read_committed consumers in {{ $value }} partitions of {{ $labels.job }}"
          description: Their lag does not show this. `ottla transactions` explains it, and says how to abort it.

      - alert: OttlaLongTransaction
        expr: max by (job) (ottla_last_stable_offset_held_seconds{job=~"ottla.*"}) > 120
        labels: { severity: warning }
        annotations:
          summary: "A transaction has blocked read_committed consumers of {{ $labels.job }} for {{ $value | humanizeDuration }}"
          description: Its producer may have died. `ottla transactions` names it, and says how to abort it.

      - alert: OttlaConsumerLag
        expr: max by (job, group) (kafka_consumergroup_group_max_lag_seconds{job=~"ottla.*"}) > 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind"
          description: Start or add consumers, or delete the group if it is no longer used.

      - alert: OttlaConsumerLagUnknown
        expr: >-
          sum by (job, consumergroup)
          (ottla_consumergroup_lag_unknown_partitions{job=~"ottla.*", reason="unavailable"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The lag of group {{ $labels.consumergroup }} is unknown in {{ $value }} partitions"
          description: They have no leader, or the group's coordinator cannot reach it. The lag metrics are too low meanwhile.

      - alert: OttlaConsumerNeverCommits
        expr: >-
          ottla_consumergroup_lag_unknown_partitions{job=~"ottla.*", reason="uncommitted", consumergroup!~"console-consumer-.*|__connect"} > 0
          and on (job, consumergroup, topic) kafka_consumergroup_current_offset_sum{job=~"ottla.*"} == 0
          and on (job, consumergroup) kafka_consumergroup_members{job=~"ottla.*"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.consumergroup }} has members, but no committed offset for {{ $labels.topic }}"
          description: A member may hang on its first record. Silence this for a group that stores its offsets elsewhere.

      - alert: OttlaQueueDroppedRecords
        expr: >-
          ottla_queue_dropped_total{job=~"ottla.*"} > 0
          and ignoring (reason) time() - ottla_queue_last_drop_time_seconds{job=~"ottla.*"} < 3600
        labels: { severity: warning }
        annotations:
          summary: "Queue {{ $labels.group }} has dropped {{ $value }} records of {{ $labels.topic }} ({{ $labels.reason }})"
          description: They were not accepted and have no dead letters. Run ottla doctor.

      - alert: OttlaQueueDeadLetters
        # Not increase(): the count is a sum over leaders, and falls in part when one changes.
        expr: >-
          ottla_queue_dead_lettered_total{job=~"ottla.*"}
          > min_over_time(ottla_queue_dead_lettered_total{job=~"ottla.*"}[1h])
        labels: { severity: warning }
        annotations:
          summary: "Queue {{ $labels.group }} has new dead letters from {{ $labels.topic }} ({{ $labels.reason }})"
          description: Remove the cause, then run ottla redrive.

      - alert: OttlaQueueDeadLettersStuck
        expr: ottla_queue_dead_letters_pending{job=~"ottla.*"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Queue {{ $labels.group }} cannot write {{ $value }} dead letters"
          description: Run ottla doctor for the cause.

      - alert: OttlaQueueBehind
        expr: max by (job, group) (ottla_queue_oldest_seconds{job=~"ottla.*"}) > 600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The oldest job of queue {{ $labels.group }} has waited {{ $value | humanizeDuration }}"
          description: Start or add workers, or delete the group if it is no longer used.

  - name: ottla-mirrors
    rules:
      - alert: OttlaMirrorBehind
        expr: >-
          max by (job, mirror) (ottla_mirror_lag_seconds{job=~"ottla.*"}) > 300
          or max by (job, mirror) (ottla_mirror_stopped_topics{job=~"ottla.*"}) > 0
          or max by (job, mirror) (ottla_mirror_group_offsets_age_seconds{job=~"ottla.*"}) > 300
          or max by (job, mirror) (ottla_mirror_problems{job=~"ottla.*"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Mirror {{ $labels.mirror }} is behind its source, or differs from it"
          description: "`ottla mirror status` gives the cause. A failover would lose what is not copied."

  - name: ottla-connectors
    rules:
      - alert: OttlaConnectorDown
        expr: sum by (job, connector) (ottla_connector_task_state{job=~"ottla.*", state=~"failed|restarting"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} tasks of connector {{ $labels.connector }} have failed or keep retrying"
          description: "`ottla connect status` gives the cause. A PostgreSQL source makes its database keep WAL meanwhile."

      - alert: OttlaConnectorSkippedRecords
        expr: sum by (job, connector) (increase(ottla_connector_skipped_records_total{job=~"ottla.*"}[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "Connector {{ $labels.connector }} has skipped bad records"
          description: They are in its dead-letter topic, if it has one.
