# For `promtool test rules`: what each alert of the mirror needs to fire, and a mirror for which none does.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: a mirror in sync
    interval: 1m
    input_series:
      - {series: 'ketcd_mirror_problems{namespace="ketcd", job="ketcd/ketcd", pod="a"}', values: 0x60}
      - {series: 'ketcd_mirror_stopped_partitions{namespace="ketcd", job="ketcd/ketcd", pod="a", topic="orders"}', values: 0x60}
      - {series: 'ketcd_mirror_lost_offsets{namespace="ketcd", job="ketcd/ketcd", pod="a", topic="orders"}', values: 0x60}
      - {series: 'ketcd_mirror_waiting_partitions{namespace="ketcd", job="ketcd/ketcd", pod="a", topic="orders"}', values: 0x60}
      - {series: 'ketcd_mirror_last_sync_timestamp_seconds{namespace="ketcd", job="ketcd/ketcd", pod="a", topic="orders"}', values: 0+60x60}
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: []
  - name: a stopped partition, and lost offsets
    interval: 1m
    input_series:
      - {series: 'ketcd_mirror_problems{namespace="ketcd", job="ketcd/ketcd", pod="a"}', values: 0x60}
      - {series: 'ketcd_mirror_stopped_partitions{namespace="ketcd", job="ketcd/ketcd", pod="a", topic="orders"}', values: 1x60}
      - {series: 'ketcd_mirror_lost_offsets{namespace="ketcd", job="ketcd/ketcd", pod="a", topic="clicks"}', values: 500x60}
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="KetcdMirrorStopped", topic="orders"}', value: 1}
          - {labels: '{alertname="KetcdMirrorLostOffsets", topic="clicks"}', value: 1}
  - name: a mirror that was last in sync after 20 minutes
    interval: 1m
    input_series:
      - {series: 'ketcd_mirror_problems{namespace="ketcd", job="ketcd/ketcd", pod="a"}', values: 0x60}
      - {series: 'ketcd_mirror_waiting_partitions{namespace="ketcd", job="ketcd/ketcd", pod="a", topic="orders"}', values: 0x60}
      - {series: 'ketcd_mirror_last_sync_timestamp_seconds{namespace="ketcd", job="ketcd/ketcd", pod="a", topic="orders"}', values: 0+60x20 1200x40}
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 34m
        exp_samples: []
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 36m
        exp_samples:
          - {labels: '{alertname="KetcdMirrorBehind", topic="orders"}', value: 1}
  - name: a mirror that has never been in sync
    interval: 1m
    input_series:
      - {series: 'ketcd_mirror_problems{namespace="ketcd", job="ketcd/ketcd", pod="a"}', values: 0x60}
      - {series: 'ketcd_mirror_waiting_partitions{namespace="ketcd", job="ketcd/ketcd", pod="a", topic="orders"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="KetcdMirrorBehind", topic="orders"}', value: 1}
  - name: a pod is replaced, and its successor ends after 30 minutes
    interval: 1m
    input_series:
      - {series: 'ketcd_mirror_problems{namespace="ketcd", job="ketcd/ketcd", pod="a"}', values: 0x10 stale}
      - {series: 'ketcd_mirror_problems{namespace="ketcd", job="ketcd/ketcd", pod="b"}', values: _x12 0x18 stale}
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="KetcdMirrorDown"}', value: 1}
  - name: a problem lasts
    interval: 1m
    input_series:
      - {series: 'ketcd_mirror_problems{namespace="ketcd", job="ketcd/ketcd", pod="a"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname, topic) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="KetcdMirrorProblem"}', value: 1}
