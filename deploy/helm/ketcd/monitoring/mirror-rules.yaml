# Alerts for `ketcd mirror run --metrics`, as a rule file of Prometheus. The chart installs them if it runs that command.
# The comment below the name of each alert is its row in docs/health.md.
groups:
  - name: ketcd-mirror
    rules:
      # Without the command there are no samples, so no other alert fires. The chart replaces the expression.
      - alert: KetcdMirrorDown
        # The command that copies into the mirrors reports no metrics: it does not run, or Prometheus cannot reach it.
        expr: group by (namespace, job) (last_over_time(ketcd_mirror_problems[1d])) unless on (namespace, job) ketcd_mirror_problems
        for: 5m
        labels:
          severity: warning
        annotations:
          runbook: docs/kubernetes.md#mirror-another-cluster
          summary: "The mirror command of {{ $labels.job }} reports no metrics, so the mirrors may be falling behind"
          description: "`kubectl describe pod -l app.kubernetes.io/name=ketcd-mirror` shows why it does not run."
      - alert: KetcdMirrorStopped
        # Partitions of a mirror are no longer copied, for example because the source was truncated. They need an operator.
        expr: max by (namespace, job, topic) (ketcd_mirror_stopped_partitions) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          runbook: docs/failures.md#a-mirror-has-stopped
          summary: "{{ $value }} partitions of the mirror {{ $labels.topic }} are no longer copied"
          description: "`ketcd mirror status` names them, and says what to do."
      - alert: KetcdMirrorLostOffsets
        # The source deleted records before they were copied, so the mirror lacks them. The alert lasts until you run `ketcd mirror acknowledge`.
        expr: max by (namespace, job, topic) (ketcd_mirror_lost_offsets) > 0
        labels:
          severity: warning
        annotations:
          runbook: docs/mirror.md#when-something-is-wrong
          summary: "The mirror {{ $labels.topic }} lacks {{ $value }} offsets, which the source deleted before they were copied"
          description: "`ketcd mirror status` names the partitions and the offsets."
      - alert: KetcdMirrorBehind
        # A mirror has not been in sync with its source in the last 5 minutes. A long first copy also causes this alert.
        expr: |
          group by (namespace, job, topic) (ketcd_mirror_waiting_partitions)
            unless max by (namespace, job, topic) (ketcd_mirror_last_sync_timestamp_seconds) > time() - 300
        for: 10m
        labels:
          severity: warning
        annotations:
          runbook: docs/mirror.md#when-something-is-wrong
          summary: "The mirror {{ $labels.topic }} has not been in sync with its source for at least 10 minutes"
          description: "`ketcd mirror status` shows the lag, and the output of `ketcd mirror run` shows outages and errors."
      # A topic whose mirror cannot be created has no samples of its own, and neither has a group.
      - alert: KetcdMirrorProblem
        # The command that copies into the mirrors has a lasting problem, for example a topic or a group that it cannot copy.
        expr: max by (namespace, job) (ketcd_mirror_problems) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          runbook: docs/mirror.md#when-something-is-wrong
          summary: "The mirror command of {{ $labels.job }} has {{ $value }} lasting problems"
          description: "The warnings in the output of `ketcd mirror run` say what to do."
