# Gives deploy/prometheus/rules.yaml to the Prometheus Operator; a test keeps both files equal.
# Add the labels that your Prometheus's ruleSelector asks for.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: outrider
spec:
  groups:
    - name: outrider
      rules:
        # The first four rules pass on the alerts of the sidecar's page, each with its own id and severity.
        # This rule has no `for`, because some of its alerts last only a minute.
        - alert: OutriderPaymentsCanDouble
          expr: outrider_alert{id=~"(store|damaged|window|keyless|unprotected|unmarked|early mark) .+"}
          annotations:
            summary: "The sidecar has the alert `{{ $labels.id }}`. `outrider top` says what to do."

        # The page forgets a request after a minute, so the range bridges the gaps of a quiet service.
        # A single failure stays in that range for four minutes, and wakes nobody.
        - alert: OutriderRequestsFail
          expr: max_over_time(outrider_alert{severity="critical", id=~"traffic .+"}[3m])
          for: 5m
          annotations:
            summary: "The sidecar has the alert `{{ $labels.id }}`. `outrider top` says what to do."

        - alert: OutriderCritical
          expr: |
            outrider_alert{severity="critical",
              id!~"traffic .+|(store|damaged|window|keyless|unprotected|unmarked|early mark) .+"}
          for: 1m
          annotations:
            summary: "The sidecar has the alert `{{ $labels.id }}`. `outrider top` says what to do."

        - alert: OutriderWarning
          expr: outrider_alert{severity="warning"}
          for: 10m
          annotations:
            summary: "The sidecar has the alert `{{ $labels.id }}`. `outrider top` says what to do."

        # The second line leaves out the jobs of other programs.
        - alert: OutriderDown
          expr: |
            up == 0 and on (namespace, job)
              (max_over_time(outrider_build_info[1d]) or up{job=~".*outrider.*"} or up{container="outrider"})
          for: 2m
          labels: { severity: critical }
          annotations:
            summary: "Prometheus cannot scrape this sidecar or node. Look at its process and its port."

        - alert: OutriderSlow
          expr: |
            histogram_quantile(0.99, sum by (namespace, job, route, le)
              (rate(outrider_http_request_duration_seconds_bucket[5m]))) > 0.5
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: "The route's p99 is above half a second. `outrider top` names the slow paths."

        - alert: OutriderEjectionsCapped
          expr: increase(outrider_outlier_ejections_refused_total[10m]) > 0
          labels: { severity: warning }
          annotations:
            summary: "More endpoints fail than may be ejected. Look whether the requests are at fault."

        - alert: OutriderFaultsInjected
          expr: increase(outrider_faults_injected_total[5m]) > 0
          for: 1h
          labels: { severity: warning }
          annotations:
            summary: "A route has injected faults for an hour. Remove its `fault`."

        - alert: OutriderAccessLogLoss
          expr: rate(outrider_access_log_dropped_total[5m]) > 0
          labels: { severity: warning }
          annotations:
            summary: "The access log loses lines. Look at its disk or its reader."

        - alert: OutriderDescriptorsLow
          expr: process_open_fds / process_max_fds > 0.8 and on (namespace, job, instance) outrider_build_info
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "Few file descriptors are free. Raise the limit of open files."

    - name: outrider-control
      rules:
        - alert: OutriderControlNoLeader
          expr: outrider_control_has_leader == 0
          for: 30s
          labels: { severity: critical }
          annotations:
            summary: "This node knows no leader, so its writes wait or fail. Run `outrider ctl status`."

        - alert: OutriderControlPeerMissing
          expr: outrider_control_peers_connected < outrider_control_members - 1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "A node is missing, so one more failure may lose the majority. Run `outrider ctl status`."

        - alert: OutriderControlElections
          expr: changes(outrider_control_term[15m]) > 3
          labels: { severity: warning }
          annotations:
            summary: "The quorum often elects a leader. Look at its disks, its network and election_timeout."

        - alert: OutriderControlSlowDisk
          expr: |
            histogram_quantile(0.99, sum by (namespace, job, instance, le)
              (rate(outrider_wal_sync_seconds_bucket{log=""}[5m]))) > 0.05
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: "Some syncs take half of a heartbeat. Give the node a quicker disk."

        - alert: OutriderControlStoreFull
          expr: outrider_control_store_bytes / outrider_control_store_max_bytes > 0.8
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "The key space is nearly full, and will refuse puts. Delete keys, or raise max_store."

        - alert: OutriderControlLogNotCut
          expr: outrider_control_disk_bytes > 2 * outrider_control_store_bytes + 512 * 1024 * 1024
          for: 15m
          labels: { severity: warning }
          annotations:
            summary: "No snapshot succeeds, so the disk fills up. Read the node's log."
