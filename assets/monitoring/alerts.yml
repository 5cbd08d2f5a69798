# Prometheus alert rules for quorate; see docs/operate/monitoring.md.
groups:
  - name: quorate
    rules:
      - alert: QuorateTargetDown
        expr: up{job=~"quorate.*"} == 0 or quorate_plane_live == 0 or quorate_agent_live == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The plane or agent at {{ $labels.instance }} is down or stalled."
      - alert: QuorateNoLeader
        expr: max by (cluster) (quorate_plane_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No control plane leads, so {{ $labels.cluster }} cannot fail over. Check etcd."
      - alert: QuorateStandbyPlaneNotReady
        expr: min by (plane) (quorate_plane_ready) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The control plane {{ $labels.plane }} cannot take over. Run quorate store status."
      - alert: QuorateRegionDown
        expr: avg by (region) (quorate_node_health) < 0.5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The health of region {{ $labels.region }} is below 0.5. Run quorate regions."
      - alert: QuorateResidencyViolation
        expr: quorate_residency_violations > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} has a copy of its data in a forbidden region."
      - alert: QuorateFinding
        expr: quorate_finding{severity!="info"} == 1
        for: 5m
        annotations:
          summary: "{{ $labels.cluster }}: {{ $labels.code }} ({{ $labels.subject }}). Run quorate status."
      - alert: QuorateNoPrimary
        expr: quorate_has_primary == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has no primary. Run quorate why."
      - alert: QuorateQuorumLost
        expr: continuity_quorum_reached == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "No quorum of {{ $labels.cluster }} grants the lease."
      - alert: QuorateOperatorNeeded
        expr: quorate_operator_needed == 1 and quorate_has_primary == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.cluster }} has no primary and is waiting for an operator."
      - alert: QuorateFailover
        expr: increase(failover_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} failed over in the last 10 minutes."
      - alert: QuorateRoleChangeFailed
        expr: increase(failover_failures_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A role change of {{ $labels.cluster }} ended as {{ $labels.reason }}."
      - alert: QuorateNodeUnhealthy
        expr: continuity_node_status == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} of {{ $labels.cluster }} is not healthy."
      - alert: QuorateClusterDegraded
        expr: quorate_cluster_state{state="healthy"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.cluster }} is not healthy. Run quorate status."
      - alert: QuorateReplicationLag
        expr: pg_replication_lag_seconds{cluster!="", node!=""} > 30
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is {{ $value | humanizeDuration }} behind the primary."
      - alert: QuorateRpoExceeded
        expr: quorate_rpo_target_seconds unless quorate_rpo_estimate_seconds <= quorate_rpo_target_seconds
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A failover of {{ $labels.cluster }} could lose more than its RPO target."
      - alert: QuorateDiskSpaceLow
        expr: quorate_disk_free_ratio < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A volume of {{ $labels.node }} is {{ $value | humanizePercentage }} free."
      - alert: QuorateCertificateExpiring
        expr: quorate_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.node }} expires within 30 days."
      - alert: QuorateAuditLogBroken
        expr: quorate_audit_chain_broken == 1
        labels: {severity: critical}
        annotations:
          summary: "The audit log of {{ $labels.cluster }} is damaged. Run quorate audit verify."
      - alert: QuorateNotificationsFailing
        expr: quorate_notification_channel_failing == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Channel {{ $labels.channel }} of {{ $labels.cluster }} fails. Run quorate notify status."
      - alert: QuorateRouteDown
        expr: quorate_route_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Route {{ $labels.route }} of {{ $labels.cluster }} does not work. Run quorate status."
      - alert: QuorateProbeUnhealthy
        expr: quorate_probe_healthy == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Probe {{ $labels.probe }} is not healthy. Run quorate status."
      - alert: QuorateLinkDown
        expr: min by (link, from, to) (quorate_link_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Link {{ $labels.link }} from {{ $labels.from }} to {{ $labels.to }} is not healthy. Run quorate link status."
      - alert: QuorateBackupTooOld
        expr: quorate_backup_current == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The backups of {{ $labels.cluster }} are missing or too old. Run quorate backup list."
      - alert: QuorateBackupFailed
        expr: quorate_backup_failures > 0
        labels: {severity: warning}
        annotations:
          summary: "A backup or verification of {{ $labels.cluster }} has failed. Run quorate backup list."
      - alert: QuorateJobFailing
        expr: quorate_job_failing == 1
        labels: {severity: warning}
        annotations:
          summary: "The scheduled job {{ $labels.name }} of {{ $labels.cluster }} has not succeeded. Run quorate schedule list."
