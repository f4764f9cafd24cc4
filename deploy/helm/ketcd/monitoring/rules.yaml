# Alerts of Prometheus. Chart and overlay both use this file. The label `job`, which is named after the PodMonitor, tells the clusters of a
# namespace apart.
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
          expr: group by (namespace, job) (last_over_time(ketcd_build_info[1d])) unless on (namespace, job) ketcd_build_info
          for: 3m
          labels:
            severity: critical
          annotations:
            runbook: docs/alerts.md#ketcdnobrokers
            summary: "No broker of {{ $labels.job }} reports metrics"
            description: "`kubectl describe` of the StatefulSet and of its pods shows why none runs."
        - alert: KetcdPartitionsOffline
          expr: max by (namespace, job) (ketcd_controller_offline_partitions) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            runbook: docs/alerts.md#ketcdpartitionsoffline
            summary: "{{ $value }} partitions have no leader: they can be neither written nor read"
            description: "`ketcd cluster health` names them, `ketcd why TOPIC-PARTITION` says what it waits for."
        - alert: KetcdTooFewInSync
          expr: sum by (namespace, job) (ketcd_replication_under_min_isr_partitions) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            runbook: docs/alerts.md#ketcdtoofewinsync
            summary: "{{ $value }} partitions have fewer in-sync replicas than min.insync.replicas: writes with acks=all are refused"
        - alert: KetcdUnderReplicated
          expr: sum by (namespace, job) (ketcd_replication_under_replicated_partitions) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcdunderreplicated
            summary: "{{ $value }} partitions have replicas that are not in sync"
        - alert: KetcdNoController
          expr: sum by (namespace, job) (ketcd_controller_active) != 1
          for: 2m
          labels:
            severity: critical
          annotations:
            runbook: docs/alerts.md#ketcdnocontroller
            summary: "{{ $value }} brokers are the controller, there should be one"
        - alert: KetcdBrokerAway
          expr: max by (namespace, job) (ketcd_controller_fenced_brokers) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcdbrokeraway
            summary: "{{ $value }} brokers of the cluster are not registered"
            description: "Its replicas go to others after replica.replacement.delay.ms, or at once with `ketcd cluster drain ID --replicas`."
        - alert: KetcdNotScraped
          expr: up{container="ketcd"} == 0
          for: 3m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcdnotscraped
            summary: "The metrics of {{ $labels.pod }} cannot be read"
        - alert: KetcdWithoutEtcd
          expr: ketcd_metadata_outage_current_seconds > 30
          labels:
            severity: critical
          annotations:
            runbook: docs/alerts.md#ketcdwithoutetcd
            summary: "etcd has not responded to {{ $labels.pod }} for {{ $value | humanizeDuration }}"
            description: "No leader can be elected and no topic changed. Writes with acks=0 or acks=1 to replicated partitions fail."
        - alert: KetcdEtcdMemberWeak
          expr: max by (namespace, job) (ketcd_problems{kind="etcd_members"}) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcdetcdmemberweak
            summary: "Members of etcd are missing, learning or behind: it has fewer to lose"
            description: "`ketcd cluster health` names them."
        - alert: KetcdEtcdAlarm
          expr: max by (namespace, job, kind) (ketcd_problems{kind=~"etcd_full|etcd_corrupt"}) > 0
          labels:
            severity: critical
          annotations:
            runbook: docs/alerts.md#ketcdetcdalarm
            summary: "etcd has raised an alarm and takes no changes: {{ $labels.kind }}"
            description: "`ketcd cluster health` says what to do."
        - alert: KetcdRemoteStorageFails
          expr: max by (namespace, job) (ketcd_problems{kind="remote_storage_failing"}) > 0
          for: 5m
          labels:
            severity: critical
          annotations:
            runbook: docs/alerts.md#ketcdremotestoragefails
            summary: "The store of tiered topics fails: their older records cannot be read, and the disks fill up"
            description: "`ketcd cluster health` has the cause; `ketcd doctor` in a broker's pod tries the store."
        - alert: KetcdRemoteRecordsUnreadable
          expr: max by (namespace, job) (ketcd_problems{kind="remote_records_unreadable"}) > 0
          labels:
            severity: critical
          annotations:
            runbook: docs/alerts.md#ketcdremoterecordsunreadable
            summary: "Records of tiered topics are missing or damaged in the store"
            description: "`ketcd cluster health` names them. Check that no lifecycle rule of the bucket expires objects."
        - alert: KetcdRemoteCopyBehind
          expr: ketcd_warnings{kind="remote_copy_behind"} > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcdremotecopybehind
            summary: "{{ $labels.pod }} is behind in copying records to the store, so they stay on its disk"
            description: "`ketcd cluster health` says how far."
        - alert: KetcdProblem
          expr: ketcd_problems{kind!~"etcd_unreachable|fenced|etcd_members|etcd_full|etcd_corrupt|remote_storage_failing|remote_records_unreadable"} > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcdproblem
            summary: "{{ $labels.pod }} has a problem that needs an operator: {{ $labels.kind }}"
            description: "`ketcd cluster health` says what is wrong and what to do."
        - alert: KetcdCertificateExpires
          expr: min by (namespace, job, pod) (ketcd_certificate_days_left) < 14
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcdcertificateexpires
            summary: "A certificate of {{ $labels.pod }} has {{ $value | humanize }} days left"
            description: "Renew it. `ketcd cluster health` names it, and says if a renewed one cannot be used."
        - alert: KetcdDiskNearlyFull
          expr: |
            sum by (namespace, job, pod) (ketcd_log_directory_free_bytes)
              / (sum by (namespace, job, pod) (ketcd_log_directory_free_bytes) + sum by (namespace, job, pod) (ketcd_log_size_bytes)) < 0.15
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcddisknearlyfull
            summary: "The disk of {{ $labels.pod }} has {{ $value | humanizePercentage }} left"
        - alert: KetcdMemoryMapsNearLimit
          expr: ketcd_process_memory_maps / ketcd_process_memory_maps_max > 0.7
          for: 5m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcdmemorymapsnearlimit
            summary: "{{ $labels.pod }} uses {{ $value | humanizePercentage }} of vm.max_map_count: raise it on the node"
        - alert: KetcdGroupFallsBehind
          expr: |
            sum by (namespace, job, group) (ketcd_group_total_lag) > 10000
              and sum by (namespace, job, group) (delta(ketcd_group_total_lag[15m])) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcdgroupfallsbehind
            summary: "The group {{ $labels.group }} is {{ $value }} records behind, and more each minute"
        # With the metrics of kube-state-metrics, for the CronJob that is named after the brokers.
        - alert: KetcdBackupFails
          expr: |
            kube_cronjob_status_last_schedule_time
              and on (namespace, cronjob) label_replace(ketcd_build_info, "cronjob", "$1-backup", "pod", "(.+)-[0-9]+")
              unless kube_cronjob_status_last_successful_time >= kube_cronjob_status_last_schedule_time
          for: 15m
          labels:
            severity: warning
          annotations:
            runbook: docs/alerts.md#ketcdbackupfails
            summary: "The last backup of the metadata by {{ $labels.cronjob }} has failed or has not run"
            description: "`kubectl describe pod -l app.kubernetes.io/name=ketcd-backup` shows why."
        - alert: KetcdEtcdNearlyFull
          expr: etcd_mvcc_db_total_size_in_bytes / etcd_server_quota_backend_bytes > 0.8
          for: 5m
          labels:
            severity: critical
          annotations:
            runbook: docs/alerts.md#ketcdetcdnearlyfull
            summary: "{{ $labels.pod }} uses {{ $value | humanizePercentage }} of its quota: at 100 % it refuses writes"
            description: "Compact and defragment it."
