# Alerts of Prometheus. Chart and overlay both use this file. The label `job`, which is named after the PodMonitor, tells the clusters of a
# namespace apart. The comment below the name of each alert is its row in docs/health.md.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: ketcd
  labels:
    # kube-prometheus-stack takes only objects with the name of its release.
    release: kube-prometheus-stack
spec:
  groups:
    - name: ketcd
      rules:
        # Without pods there are no targets, so no other alert fires. The chart replaces the expression.
        - alert: KetcdNoBrokers
          # No broker reports metrics: the cluster is down, or Prometheus cannot reach it.
          expr: group by (namespace, job) (last_over_time(ketcd_build_info[1d])) unless on (namespace, job) ketcd_build_info
          for: 3m
          labels:
            severity: critical
          annotations:
            runbook: docs/failures.md#a-broker-does-not-start
            summary: "No broker of {{ $labels.job }} reports metrics"
            description: "`kubectl describe` of the StatefulSet and of its pods shows why none runs."
        - alert: KetcdPartitionsOffline
          # Partitions have no leader, so clients can neither write nor read them.
          expr: max by (namespace, job) (ketcd_controller_offline_partitions) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            runbook: docs/failures.md#a-partition-has-no-leader
            summary: "{{ $value }} partitions have no leader: they can be neither written nor read"
            description: "`ketcd cluster health` names them, `ketcd why TOPIC-PARTITION` says what it waits for."
        - alert: KetcdTooFewInSync
          # Partitions have fewer in-sync replicas than `min.insync.replicas`, and refuse writes with `acks=all`.
          expr: sum by (namespace, job) (ketcd_replication_under_min_isr_partitions) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            runbook: docs/failures.md#partitions-are-under-replicated
            summary: "{{ $value }} partitions have fewer in-sync replicas than min.insync.replicas: writes with acks=all are refused"
        - alert: KetcdUnderReplicated
          # Partitions have replicas that are not in sync. Clients work, but one more failure can stop writes.
          expr: sum by (namespace, job) (ketcd_replication_under_replicated_partitions) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            runbook: docs/failures.md#partitions-are-under-replicated
            summary: "{{ $value }} partitions have replicas that are not in sync"
        - alert: KetcdNoController
          # No broker is the controller, or several brokers say that they are.
          expr: sum by (namespace, job) (ketcd_controller_active) != 1
          for: 2m
          labels:
            severity: critical
          annotations:
            runbook: docs/failures.md#there-is-no-controller
            summary: "{{ $value }} brokers are the controller, there should be one"
        - alert: KetcdBrokerAway
          # A broker of the cluster is not registered in etcd.
          expr: max by (namespace, job) (ketcd_controller_fenced_brokers) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/failures.md#a-broker-is-offline
            summary: "{{ $value }} brokers of the cluster are not registered"
            description: "Its replicas go to others after replica.replacement.delay.ms, or at once with `ketcd cluster drain ID --replicas`."
        - alert: KetcdNotScraped
          # Prometheus cannot read the metrics of a broker, so no other alert can fire for that broker.
          expr: up{container="ketcd"} == 0
          for: 3m
          labels:
            severity: warning
          annotations:
            runbook: docs/monitoring.md#prometheus-cannot-scrape-a-broker
            summary: "The metrics of {{ $labels.pod }} cannot be read"
        - alert: KetcdWithoutEtcd
          # A broker has had no answer from etcd for 30 seconds.
          expr: ketcd_metadata_outage_current_seconds > 30
          labels:
            severity: critical
          annotations:
            runbook: docs/failures.md#etcd-is-unreachable
            summary: "etcd has not responded to {{ $labels.pod }} for {{ $value | humanizeDuration }}"
            description: "If no broker reaches etcd, no leader can be elected and no topic changed. Do not restart brokers."
        - alert: KetcdEtcdMemberWeak
          # A member of etcd is missing, does not vote or is behind. One more failure can stop etcd.
          expr: max by (namespace, job) (ketcd_problems{kind="etcd_members"}) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/failures.md#a-member-of-etcd-is-lost
            summary: "Members of etcd are missing, learning or behind: one more failure can stop etcd"
            description: "`ketcd cluster health` names them."
        - alert: KetcdEtcdAlarm
          # etcd is full or has a corrupt member, and refuses all writes.
          expr: max by (namespace, job, kind) (ketcd_problems{kind=~"etcd_full|etcd_corrupt"}) > 0
          labels:
            severity: critical
          annotations:
            runbook: docs/failures.md#etcd-has-raised-an-alarm
            summary: "etcd has raised an alarm and takes no changes: {{ $labels.kind }}"
            description: "`ketcd cluster health` says what to do."
        - alert: KetcdRemoteStorageFails
          # The object store of tiered topics fails. Their older records cannot be read, and the disks fill up.
          expr: max by (namespace, job) (ketcd_problems{kind="remote_storage_failing"}) > 0
          for: 5m
          labels:
            severity: critical
          annotations:
            runbook: docs/failures.md#the-object-store-fails
            summary: "The object store of tiered topics fails: their older records cannot be read, and the disks fill up"
            description: "`ketcd cluster health` has the cause; `ketcd doctor` in a broker's pod tries the object store."
        - alert: KetcdRemoteRecordsUnreadable
          # Records are missing or corrupt in the bucket, and consumers stop at their offsets.
          expr: max by (namespace, job) (ketcd_problems{kind="remote_records_unreadable"}) > 0
          labels:
            severity: critical
          annotations:
            runbook: docs/failures.md#records-in-the-bucket-are-unreadable
            summary: "Records of tiered topics are missing or damaged in the bucket"
            description: "`ketcd cluster health` names them. Check that no lifecycle rule of the bucket expires objects."
        - alert: KetcdRemoteCopyBehind
          # Records wait too long to be uploaded to the bucket.
          expr: ketcd_warnings{kind="remote_copy_behind"} > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook: docs/failures.md#uploads-are-behind
            summary: "{{ $labels.pod }} is behind in copying records to the bucket, so they stay on its disk"
            description: "`ketcd cluster health` says how far."
        - alert: KetcdProblem
          # A broker has a problem that has no alert of its own. The label `kind` names the problem.
          expr: ketcd_problems{kind!~"etcd_unreachable|fenced|etcd_members|etcd_full|etcd_corrupt|remote_storage_failing|remote_records_unreadable"} > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/health.md#problems-of-a-broker
            summary: "{{ $labels.pod }} has a problem that needs an operator: {{ $labels.kind }}"
            description: "`ketcd cluster health` says what is wrong and what to do."
        - alert: KetcdCertificateExpires
          # A certificate of a broker or of etcd expires in less than 14 days.
          expr: min by (namespace, job, pod) (ketcd_certificate_days_left) < 14
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/security.md#renew-a-certificate
            summary: "A certificate of {{ $labels.pod }} has {{ $value | humanize }} days left"
            description: "Renew it. `ketcd cluster health` names it, and says if a renewed one cannot be used."
        - alert: KetcdDiskNearlyFull
          # Less than 15 % of a log directory's space for logs is free. Clients notice nothing yet.
          expr: |
            ketcd_log_directory_free_bytes / (ketcd_log_directory_free_bytes + ketcd_log_directory_size_bytes) < 0.15
              # A broker of 0.7.0 reports only the size of all its logs, so each of its directories counts with an equal part.
              or (ketcd_log_directory_free_bytes unless ketcd_log_directory_size_bytes) / (
                ketcd_log_directory_free_bytes + on (namespace, job, pod) group_left ()
                  sum by (namespace, job, pod) (ketcd_log_size_bytes) / count by (namespace, job, pod) (ketcd_log_directory_free_bytes)
              ) < 0.15
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/failures.md#a-disk-is-full
            summary: "The disk of {{ $labels.directory }} on {{ $labels.pod }} has {{ $value | humanizePercentage }} left"
        - alert: KetcdPrefixNearItsLimit
          # The topics of a prefix have used 80 % of their limit of bytes on a broker, or more.
          expr: sum by (namespace, job, pod) (ketcd_warnings{kind=~"prefix_nearly_full|prefix_full"}) > 0
          for: 1m
          labels:
            severity: warning
          annotations:
            runbook: docs/sharing.md#limit-the-bytes
            summary: "A prefix of topics is near or over its limit of bytes on {{ $labels.pod }}"
            description: "`ketcd cluster health` names the prefix. Above the limit, the broker refuses writes to its topics."
        - alert: KetcdMemoryMapsNearLimit
          # A broker uses more than 70 % of the memory maps that `vm.max_map_count` allows.
          expr: ketcd_process_memory_maps / ketcd_process_memory_maps_max > 0.7
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/failures.md#a-broker-runs-short-of-memory
            summary: "{{ $labels.pod }} uses {{ $value | humanizePercentage }} of vm.max_map_count: raise it on the node"
        - alert: KetcdGroupFallsBehind
          # A group's lag in all its topics together is above 10,000 records, and has grown in the last 15 minutes.
          expr: |
            sum by (namespace, job, group) (ketcd_group_total_lag) > 10000
              and sum by (namespace, job, group) (delta(ketcd_group_total_lag[15m])) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook: docs/failures.md#a-consumer-gets-nothing-or-falls-behind
            summary: "The group {{ $labels.group }} is {{ $value }} records behind, and more each minute"
        - alert: KetcdGroupStandsStill
          # A group's lag is above 1,000 records and has not fallen for an hour, so its consumers are probably dead.
          expr: |
            sum by (namespace, job, group) (ketcd_group_total_lag) > 1000
              and sum by (namespace, job, group) (resets(ketcd_group_total_lag[15m])) == 0
          for: 45m
          labels:
            severity: warning
          annotations:
            runbook: docs/failures.md#a-consumer-gets-nothing-or-falls-behind
            summary: "The group {{ $labels.group }} is {{ $value }} records behind, and does not catch up"
        # With the metrics of kube-state-metrics, for the CronJob that is named after the brokers.
        - alert: KetcdBackupFails
          # On Kubernetes, the hourly backup of the metadata has failed or has not run. The alert needs kube-state-metrics.
          expr: |
            kube_cronjob_status_last_schedule_time
              and on (namespace, cronjob) label_replace(ketcd_build_info, "cronjob", "$1-backup", "pod", "(.+)-[0-9]+")
              unless kube_cronjob_status_last_successful_time >= kube_cronjob_status_last_schedule_time
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook: docs/disaster-recovery.md#a-backup-fails
            summary: "The last backup of the metadata by {{ $labels.cronjob }} has failed or has not run"
            description: "`kubectl describe pod -l app.kubernetes.io/name=ketcd-backup` shows why."
        - alert: KetcdEtcdNearlyFull
          # A member of etcd uses more than 80 % of its quota. Prometheus must scrape etcd for this alert.
          expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
          for: 5m
          labels:
            severity: critical
          annotations:
            runbook: docs/failures.md#etcd-is-full
            summary: "{{ $labels.pod }} uses {{ $value | humanizePercentage }} of its quota: at 100 % it refuses writes"
            description: "Compact and defragment it."
