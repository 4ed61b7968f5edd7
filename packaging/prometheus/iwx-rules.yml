# Alerts for Prometheus from the metrics of iwx-metrics(8): rule_files in prometheus.yml.
groups:
  - name: iwx
    rules:
      - alert: IwxMetricsMissing
        expr: absent(iwx_info)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The cluster manager exports no metrics
          next: "on the manager: systemctl status iwx-metrics; iwx-cluster-setup status"
      - alert: IwxFailed # also a node that does not answer: its queue is unknown
        expr: sum by (server, kind) (iwx_conditions{severity=~"failed|unknown"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.server }}: {{ $labels.kind }} has failed or is unknown"
          next: "on the manager: iwx-cluster-setup status; iwx-lb status"
      - alert: IwxWarning
        expr: sum by (server, kind) (iwx_conditions{severity="warning"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.server }}: {{ $labels.kind }} needs attention"
          next: "on the manager: iwx-cluster-setup status; iwx-lb status"
      - alert: IwxServiceDown
        expr: sum by (service) (iwx_lb_server_up) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No healthy server is left for virtual service {{ $labels.service }}
          next: iwx-lb status
      - alert: IwxBalancerDown
        expr: iwx_lb_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The load balancer is not checking its servers or cannot update its engine
          next: "on the manager: iwx-lb status"
      - alert: IwxBackupOld
        expr: time() - iwx_backup_timestamp_seconds > 2 * 86400
        labels: {severity: warning}
        annotations:
          summary: The manager's last backup is {{ $value | humanizeDuration }} old
          next: "on the manager: iwx-cluster-setup backup"
      - alert: IwxSnapshotMissing # there is no timestamp before the first success
        expr: sum by (server) (iwx_conditions{kind="snapshot", severity!="ok"}) unless on () iwx_snapshot_timestamp_seconds
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: No snapshot has succeeded yet
          next: "on the manager: iwx-backup create"
      - alert: IwxVerifyOld
        expr: time() - iwx_verify_timestamp_seconds > 3 * 86400
        labels: {severity: warning}
        annotations:
          summary: The snapshots were last verified {{ $value | humanizeDuration }} ago
          next: "on the manager: iwx-backup verify --daily"
      - alert: IwxSnapshotOld
        expr: time() - iwx_snapshot_timestamp_seconds > 4 * 3600
        labels: {severity: warning}
        annotations:
          summary: The last snapshot is {{ $value | humanizeDuration }} old
          next: "on the manager: iwx-backup create"
