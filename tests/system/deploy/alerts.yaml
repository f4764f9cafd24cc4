# For `promtool test rules`: what each alert needs to fire, and a healthy cluster in which none does.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster
    interval: 1m
    input_series:
      - {series: 'ketcd_controller_offline_partitions{namespace="a", pod="ketcd-0"}', values: 0x60}
      - {series: 'ketcd_replication_under_min_isr_partitions{namespace="a", pod="ketcd-0"}', values: 0x60}
      - {series: 'ketcd_replication_under_replicated_partitions{namespace="a", pod="ketcd-0"}', values: 0x60}
      - {series: 'ketcd_controller_active{namespace="a", pod="ketcd-0"}', values: 1x60}
      - {series: 'ketcd_controller_active{namespace="a", pod="ketcd-1"}', values: 0x60}
      - {series: 'ketcd_metadata_outage_current_seconds{namespace="a", pod="ketcd-0"}', values: 0x60}
      - {series: 'ketcd_problems{namespace="a", pod="ketcd-0", kind="damaged_logs"}', values: 0x60}
      - {series: 'ketcd_log_directory_free_bytes{namespace="a", pod="ketcd-0"}', values: 50x60}
      - {series: 'ketcd_log_size_bytes{namespace="a", pod="ketcd-0"}', values: 50x60}
      - {series: 'ketcd_group_total_lag{namespace="a", pod="ketcd-0", group="g"}', values: 20000x60}
      - {series: 'ketcd_certificate_days_left{namespace="a", pod="ketcd-0", used_by="listener SSL"}', values: 30x60}
      - {series: 'ketcd_build_info{namespace="a", pod="ketcd-0"}', values: 1x60}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="ketcd-backup"}', values: 100x60}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="ketcd-backup"}', values: 105x60}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="postgres-backup"}', values: 100x60}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="postgres-backup"}', values: 50x60}
    alert_rule_test:
      - {eval_time: 50m, alertname: KetcdBackupFails}
      - {eval_time: 50m, alertname: KetcdCertificateExpires}
      - {eval_time: 50m, alertname: KetcdPartitionsOffline}
      - {eval_time: 50m, alertname: KetcdTooFewInSync}
      - {eval_time: 50m, alertname: KetcdUnderReplicated}
      - {eval_time: 50m, alertname: KetcdNoController}
      - {eval_time: 50m, alertname: KetcdWithoutEtcd}
      - {eval_time: 50m, alertname: KetcdProblem}
      - {eval_time: 50m, alertname: KetcdDiskNearlyFull}
      - {eval_time: 50m, alertname: KetcdGroupFallsBehind}
  - name: one that is not
    interval: 1m
    input_series:
      - {series: 'ketcd_controller_offline_partitions{namespace="a", pod="ketcd-0"}', values: 2x60}
      - {series: 'ketcd_controller_active{namespace="a", pod="ketcd-0"}', values: 0x60}
      - {series: 'ketcd_metadata_outage_current_seconds{namespace="a", pod="ketcd-0"}', values: 0+60x60}
      - {series: 'ketcd_log_directory_free_bytes{namespace="a", pod="ketcd-0"}', values: 10x60}
      - {series: 'ketcd_log_size_bytes{namespace="a", pod="ketcd-0"}', values: 90x60}
      - {series: 'ketcd_group_total_lag{namespace="a", pod="ketcd-0", group="g"}', values: 20000+100x60}
      - {series: 'ketcd_problems{namespace="a", pod="ketcd-0", kind="etcd_members"}', values: 1x60}
      - {series: 'ketcd_problems{namespace="a", pod="ketcd-1", kind="etcd_members"}', values: 1x60}
      - {series: 'ketcd_problems{namespace="a", pod="ketcd-0", kind="etcd_corrupt"}', values: 1x60}
      - {series: 'ketcd_certificate_days_left{namespace="a", pod="ketcd-0", used_by="listener SSL"}', values: 13x60}
      - {series: 'ketcd_certificate_days_left{namespace="a", pod="ketcd-0", used_by="admin port"}', values: 12x60}
      # A backup that has failed, and one that has never succeeded.
      - {series: 'ketcd_build_info{namespace="a", pod="ketcd-0"}', values: 1x60}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="a", cronjob="ketcd-backup"}', values: 100x60}
      - {series: 'kube_cronjob_status_last_successful_time{namespace="a", cronjob="ketcd-backup"}', values: 50x60}
      - {series: 'ketcd_build_info{namespace="b", pod="ketcd-0"}', values: 1x60}
      - {series: 'kube_cronjob_status_last_schedule_time{namespace="b", cronjob="ketcd-backup"}', values: 100x60}
    promql_expr_test:
      - expr: sort_desc(count by (alertname) (ALERTS{alertstate="firing"}))
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="KetcdBackupFails"}', value: 2}
          - {labels: '{alertname="KetcdPartitionsOffline"}', value: 1}
          - {labels: '{alertname="KetcdNoController"}', value: 1}
          - {labels: '{alertname="KetcdWithoutEtcd"}', value: 1}
          - {labels: '{alertname="KetcdEtcdMemberWeak"}', value: 1}
          - {labels: '{alertname="KetcdEtcdAlarm"}', value: 1}
          - {labels: '{alertname="KetcdCertificateExpires"}', value: 1}
          - {labels: '{alertname="KetcdDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="KetcdGroupFallsBehind"}', value: 1}
          - {labels: '{alertname="KetcdGroupStandsStill"}', value: 1}
  - name: one full disk of two, a dead consumer whose lag no longer grows, and a prefix near its limit
    interval: 1m
    input_series:
      - {series: 'ketcd_log_directory_free_bytes{namespace="a", pod="new", directory="/a"}', values: 10x90}
      - {series: 'ketcd_log_directory_size_bytes{namespace="a", pod="new", directory="/a"}', values: 990x90}
      - {series: 'ketcd_log_directory_free_bytes{namespace="a", pod="new", directory="/small"}', values: 60x90}
      - {series: 'ketcd_log_directory_size_bytes{namespace="a", pod="new", directory="/small"}', values: 40x90}
      - {series: 'ketcd_log_size_bytes{namespace="a", pod="new"}', values: 1030x90}
      - {series: 'ketcd_log_directory_free_bytes{namespace="a", pod="old", directory="/a"}', values: 10x90}
      - {series: 'ketcd_log_directory_free_bytes{namespace="a", pod="old", directory="/b"}', values: 600x90}
      - {series: 'ketcd_log_size_bytes{namespace="a", pod="old"}', values: 1390x90}
      - {series: 'ketcd_group_total_lag{namespace="a", group="dead"}', values: 0x5 5000x85}
      - {series: 'ketcd_group_total_lag{namespace="a", group="catching-up"}', values: 9000-10x90}
      - {series: 'ketcd_warnings{namespace="a", pod="new", kind="prefix_nearly_full"}', values: 1x90}
    promql_expr_test:
      - expr: count by (alertname, pod, directory, group) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="KetcdDiskNearlyFull", pod="new", directory="/a"}', value: 1}
          - {labels: '{alertname="KetcdDiskNearlyFull", pod="old", directory="/a"}', value: 1}
          - {labels: '{alertname="KetcdGroupStandsStill", group="dead"}', value: 1}
          - {labels: '{alertname="KetcdPrefixNearItsLimit", pod="new"}', value: 1}
  - name: tiered storage, with one alert for a store that fails on all brokers, and none for a short outage
    interval: 1m
    input_series:
      - {series: 'ketcd_problems{namespace="a", pod="ketcd-0", kind="remote_storage_failing"}', values: 1x60}
      - {series: 'ketcd_problems{namespace="a", pod="ketcd-1", kind="remote_storage_failing"}', values: 4x60}
      - {series: 'ketcd_problems{namespace="b", pod="ketcd-0", kind="remote_storage_failing"}', values: 0x47 1x3 0x8}
      - {series: 'ketcd_problems{namespace="a", pod="ketcd-0", kind="remote_records_unreadable"}', values: 1x60}
      - {series: 'ketcd_warnings{namespace="a", pod="ketcd-0", kind="remote_copy_behind"}', values: 1x60}
      - {series: 'ketcd_warnings{namespace="a", pod="ketcd-1", kind="remote_copy_behind"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="KetcdRemoteStorageFails"}', value: 1}
          - {labels: '{alertname="KetcdRemoteRecordsUnreadable"}', value: 1}
          - {labels: '{alertname="KetcdRemoteCopyBehind"}', value: 1}
  - name: two healthy clusters in a namespace, one of which was scaled down
    interval: 1m
    input_series:
      - {series: 'ketcd_build_info{namespace="a", job="a/one", pod="one-0"}', values: 1x60}
      - {series: 'ketcd_build_info{namespace="a", job="a/one", pod="one-1"}', values: 1x10 stale}
      - {series: 'ketcd_build_info{namespace="a", job="a/two", pod="two-0"}', values: 1x60}
      - {series: 'ketcd_controller_active{namespace="a", job="a/one", pod="one-0"}', values: 1x60}
      - {series: 'ketcd_controller_active{namespace="a", job="a/two", pod="two-0"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: []
  - name: the controller of another cluster does not count
    interval: 1m
    input_series:
      - {series: 'ketcd_controller_active{namespace="a", job="a/one", pod="one-0"}', values: 0x60}
      - {series: 'ketcd_controller_active{namespace="a", job="a/two", pod="two-0"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="KetcdNoController", job="a/one"}', value: 1}
  - name: all brokers of one cluster are gone
    interval: 1m
    input_series:
      - {series: 'ketcd_build_info{namespace="a", job="a/one", pod="one-0"}', values: 1x10 stale}
      - {series: 'ketcd_build_info{namespace="a", job="a/one", pod="one-1"}', values: 1x10 stale}
      - {series: 'ketcd_build_info{namespace="a", job="a/two", pod="two-0"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="KetcdNoBrokers", job="a/one"}', value: 1}
