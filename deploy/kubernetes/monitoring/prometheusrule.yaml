# The rules of deploy/prometheus/rules.yaml, packaged for the Prometheus Operator. A test keeps the two
# files in sync. Add the labels that your Prometheus resource selects with ruleSelector.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: outrider
spec:
  groups:
    - name: outrider
      rules:
        # Outrider targets that cannot be scraped. The second line excludes jobs that belong to other
        # programs.
        - record: instance:outrider:down
          expr: |
            up == 0 and on (namespace, job)
              (max_over_time(outrider_build_info[1d]) or up{job=~".*outrider.*"} or up{container="outrider"})

        # A replica counts as healthy only after a full minute of readiness, so a crash loop does not reset
        # the alert. A pod that fails its own readiness probe gets no traffic even though its sidecar is
        # ready. kube-state-metrics reports those pods; without it, the rule relies on the sidecars alone.
        - alert: OutriderServiceDown
          expr: |
            group by (namespace, job) (outrider_ready or instance:outrider:down) unless on (namespace, job)
              (outrider_ready and min_over_time(outrider_ready[1m]) == 1
                unless on (namespace, pod) kube_pod_status_ready{condition="false"} == 1
               or outrider_control_has_leader)
          for: 4m
          labels: { severity: critical }
          annotations:
            summary: "No replica of this service is ready. Check the pods, and run `outrider ready`."

        # The failure counter includes errors that any client can provoke, so a sidecar must also have
        # reported real failures for 4 of the last 15 minutes (8 samples). Unlike `for`, this also catches
        # failures that come and go. increase() extrapolates, so "> 2.5" means at least three requests.
        - alert: OutriderRequestsFail
          expr: |
            sum by (namespace, job, listener, route) (increase(outrider_http_failures_total[15m])) > 2.5
              > 0.01 * sum by (namespace, job, listener, route) (increase(outrider_http_requests_total[15m]))
            and count_over_time(
              (group by (namespace, job, listener, route) (outrider_alert{harm="failures"}))[15m:30s]) >= 8
          labels: { severity: critical }
          annotations:
            summary: "More than 1% of this route's requests are failing. Run `outrider top` to see why."

        # code="0" counts requests that the client abandoned. That is normal for streams and long polls, so a
        # sidecar must also have reported a hang for 4 of the last 15 minutes.
        - alert: OutriderServiceHangs
          expr: |
            sum by (namespace, job, listener, route) (increase(outrider_http_requests_total{code="0"}[15m]))
              > 2.5
              > 0.01 * sum by (namespace, job, listener, route) (increase(outrider_http_requests_total[15m]))
            and on (namespace, job) count_over_time(
              (group by (namespace, job) (outrider_alert{harm="hangs"}))[15m:30s]) >= 8
          labels: { severity: critical }
          annotations:
            summary: "Clients are giving up before the service responds. `outrider top` lists the paths."

        # Covers outages in which every replica stays ready: an expired certificate, a failed key store or a
        # missing leader. The `endpoints_unusable` alert is excluded because slow-starting replicas and
        # unused upstreams raise it too. If requests do fail, OutriderRequestsFail fires.
        - alert: OutriderMostReplicasFail
          expr: |
            count by (namespace, job, id) (
                outrider_alert{severity="critical", harm!="duplicates",
                  kind!~"requests_failing|endpoints_unusable"})
              > on (namespace, job) group_left count by (namespace, job) (outrider_ready) / 2
          for: 5m
          labels: { severity: critical }
          annotations:
            summary: "Most replicas have the alert `{{ $labels.id }}`. Run `outrider top` for details."

        # There is no `for` clause because some of these alerts last only a minute.
        - alert: OutriderDuplicateExecutionPossible
          expr: group by (namespace, job, id) (outrider_alert{harm="duplicates"})
          labels: { severity: critical }
          annotations:
            summary: "Requests can be executed twice: a replica has the alert `{{ $labels.id }}`. Query
              outrider_alert to find the replica."

        - alert: OutriderWarning
          expr: group without (severity, harm) (outrider_alert)
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: "The sidecar has the alert `{{ $labels.id }}`. Run `outrider top` for details."

        - alert: OutriderDown
          expr: instance:outrider:down
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "Prometheus cannot scrape this sidecar or control-plane node. Check that it is running."

        - alert: OutriderRouteLatencyHigh
          expr: |
            histogram_quantile(0.99, sum by (namespace, job, route, le)
              (rate(outrider_http_request_duration_seconds_bucket[5m]))) > 0.5
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: "The route's p99 latency is above 500 ms. `outrider top` lists the slow paths."

        - alert: OutriderEjectionsCapped
          expr: increase(outrider_outlier_ejections_refused_total[10m]) > 0
          labels: { severity: warning }
          annotations:
            summary: "More endpoints are failing than outlier detection may eject. Check whether the requests
              themselves cause the failures."

        - alert: OutriderFaultsInjected
          expr: increase(outrider_faults_injected_total[5m]) > 0
          for: 1h
          labels: { severity: warning }
          annotations:
            summary: "Fault injection has been active for an hour. Remove `fault` from the route."

        - alert: OutriderAccessLogLoss
          expr: rate(outrider_access_log_dropped_total[5m]) > 0
          labels: { severity: warning }
          annotations:
            summary: "The access log is dropping lines. Check its disk, or the process that reads it."

        - alert: OutriderDescriptorsLow
          expr: process_open_fds / process_max_fds > 0.8 and on (namespace, job, instance) outrider_build_info
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "More than 80% of the file descriptors are in use. Raise the open file limit."

    - name: outrider-control
      rules:
        - alert: OutriderControlNoLeader
          expr: max by (namespace, job) (outrider_control_has_leader) == 0
          for: 1m
          labels: { severity: critical }
          annotations:
            summary: "The control plane has no leader, so writes wait or fail. Run `outrider ctl status`."

        - alert: OutriderControlPeerMissing
          expr: outrider_control_peers_connected < outrider_control_members - 1
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "A control-plane node cannot reach one of its peers. Another failure could lose the
              quorum. Run `outrider ctl status`."

        - alert: OutriderControlCertificateExpires
          expr: outrider_tls_certificate_expires_soon == 1 and outrider_control_has_leader
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: "The node's certificate has expired or will expire soon. Check certificate renewal."

        - alert: OutriderControlElections
          expr: changes(outrider_control_term[15m]) > 3
          labels: { severity: warning }
          annotations:
            summary: "The control plane is holding frequent elections. Check disk latency, the network and
              election_timeout."

        - alert: OutriderControlSlowDisk
          expr: |
            histogram_quantile(0.99, sum by (namespace, job, instance, le)
              (rate(outrider_wal_sync_seconds_bucket{log=""}[5m]))) > 0.05
          for: 10m
          labels: { severity: warning }
          annotations:
            summary: "The node's p99 disk sync time is above 50 ms. Move the node to a faster disk."

        - alert: OutriderControlStoreFull
          expr: outrider_control_store_bytes / outrider_control_store_max_bytes > 0.8
          for: 5m
          labels: { severity: warning }
          annotations:
            summary: "The control plane's key-value store is more than 80% full, and rejects puts when it is
              full. Delete keys or raise max_store."

        - alert: OutriderControlLogNotTruncated
          expr: outrider_control_disk_bytes > 2 * outrider_control_store_bytes + 512 * 1024 * 1024
          for: 15m
          labels: { severity: warning }
          annotations:
            summary: "The Raft log is not being compacted and will fill the disk. Check the node's log for
              snapshot errors."
