# For `promtool test rules`: the alert in which the chart differs from the overlay.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: all brokers are gone
    interval: 1m
    input_series:
      - {series: 'ketcd_build_info{namespace="ketcd", job="ketcd/ketcd", pod="ketcd-0"}', values: 1x10 stale}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="KetcdNoBrokers", job="ketcd/ketcd"}', value: 1}
  - name: no broker has ever started
    interval: 1m
    input_series:
      - {series: 'ketcd_build_info{namespace="ketcd", job="ketcd/other", pod="other-0"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples:
          - {labels: '{alertname="KetcdNoBrokers", job="ketcd/ketcd"}', value: 1}
  - name: another release was uninstalled
    interval: 1m
    input_series:
      - {series: 'ketcd_build_info{namespace="ketcd", job="ketcd/ketcd", pod="ketcd-0"}', values: 1x60}
      - {series: 'ketcd_build_info{namespace="ketcd", job="ketcd/other", pod="other-0"}', values: 1x10 stale}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 50m
        exp_samples: []
