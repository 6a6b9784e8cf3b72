# Alerting rules for Prometheus. Each links to its runbook.
#
# The labels job and group identify a cluster. Scrape all members of a cluster in one job, and give
# each cluster its own job, as in prometheus.yaml. "skiff serve --group" sets the label group, so
# the groups of one set of machines share a job.
groups:
  - name: skiff
    rules:
      # A cluster that Prometheus has seen in the past day is gone. The last line covers a Prometheus
      # that has no Skiff metrics at all.
      - alert: SkiffNoNodeAnswers
        expr: |
          (
            max by (job, group) (max_over_time(skiff_ready[1d]))
            unless max by (job, group) (skiff_ready)
          )
          or on () absent(skiff_ready)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: Prometheus gets no metrics from any Skiff node{{ if $labels.job }} of the cluster {{ $labels.job }}{{ with $labels.group }}/{{ . }}{{ end }}{{ end }}
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#no-node-answers
      - alert: SkiffNoLeader
        expr: max by (job, group) (skiff_ready) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The cluster {{ $labels.job }}{{ with $labels.group }}/{{ . }}{{ end }} has no leader with a quorum, and takes no writes
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#no-leader
      # It fires at once: each write that the wrong cluster accepts will be lost.
      - alert: SkiffSplitBrain
        expr: max by (job, group) (skiff_other_cluster_peers) > 0
        labels:
          severity: critical
        annotations:
          summary: The nodes of {{ $labels.job }}{{ with $labels.group }}/{{ . }}{{ end }} are in different clusters, and each may accept writes
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#split-brain
      # Two clusters with the same labels hide each other's failures from the other rules. Only
      # leaders export this metric, and the inner count merges a leader that is scraped twice.
      - alert: SkiffSeveralLeaders
        expr: count by (job, group) (count by (job, group, node, namespace) (skiff_reached_voters)) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Several clusters have the labels of {{ $labels.job }}{{ with $labels.group }}/{{ . }}{{ end }}, or it has a split brain
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#several-leaders
      # The minimum count keeps an idle cluster from alerting on one or two failures. A short outage
      # stays in the windows for five minutes, so "for" has to be longer.
      - alert: SkiffWritesFail
        expr: |
          sum by (job, group) (rate(skiff_writes_total{outcome=~"not_applied|unknown"}[5m]))
            / sum by (job, group) (rate(skiff_writes_total[5m])) > 0.05
          and sum by (job, group) (increase(skiff_writes_total{outcome=~"not_applied|unknown"}[5m])) >= 5
        for: 7m
        labels:
          severity: critical
        annotations:
          summary: In the cluster {{ $labels.job }}{{ with $labels.group }}/{{ . }}{{ end }}, {{ humanizePercentage $value }} of the writes fail
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#writes-fail
      - alert: SkiffNodeFailed
        expr: skiff_state{state="failed"} == 1
        labels:
          severity: critical
        annotations:
          summary: The node {{ $labels.node }} has stopped itself
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-node-has-failed
      # A member (voter or read replica) is stopped or is not scraped. The membership comes from the
      # other nodes, so the alert resolves when the member is removed.
      - alert: SkiffNodeDown
        expr: |
          max by (job, group, node) (label_replace(skiff_peer_info, "node", "$1", "peer", "(.*)"))
          unless on (job, group, node) skiff_state{state="stopped"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The node {{ $labels.node }} of the cluster {{ $labels.job }}{{ with $labels.group }}/{{ . }}{{ end }} is down
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-node-is-down
      # Each start resets the "for" of the other rules, so they miss a crash loop.
      - alert: SkiffNodeRestarts
        expr: resets(skiff_uptime_seconds[30m]) > 3
        labels:
          severity: warning
        annotations:
          summary: The node {{ $labels.node }} has restarted {{ $value }} times in 30 minutes
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-node-keeps-restarting
      # A rollout takes up to one election per member, because standbys become voters. The last line
      # ignores a single jump of the term, as after a restore.
      - alert: SkiffFrequentElections
        expr: |
          max by (job, group) (skiff_term) - max by (job, group) (skiff_term offset 15m)
            > 10 + max by (job, group) (sum without (voter) (skiff_members offset 15m))
          and max by (job, group) (changes(skiff_term[15m])) > 3
        labels:
          severity: warning
        annotations:
          summary: The cluster {{ $labels.job }}{{ with $labels.group }}/{{ . }}{{ end }} has had {{ $value }} elections in 15 minutes
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#frequent-elections
      - alert: SkiffVoterAway
        expr: skiff_reached_voters < ignoring (voter) skiff_members{voter="true"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The leader {{ $labels.node }} reaches only {{ $value }} voters
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-voter-is-unreachable
      # Nodes are scraped at different times, so the rule compares with an index from before all of those.
      # It also covers a node that cannot join, which has applied nothing.
      - alert: SkiffNodeBehind
        expr: |
          max by (job, group) (skiff_applied_index offset 2m)
            - on (job, group) group_right () skiff_applied_index > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The node {{ $labels.node }} is more than two minutes behind
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-node-is-behind
      # A snapshot transfer needs space for a second copy of the state.
      - alert: SkiffDiskSpaceLow
        expr: skiff_disk_free_bytes < 1024^3 or skiff_disk_free_bytes < skiff_state_size_bytes or skiff_disk_free_bytes < 2 * skiff_disk_reserve_bytes
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The node {{ $labels.node }} has only {{ humanize1024 $value }}B of free disk space
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#disk-space-is-low
      - alert: SkiffDiskSpaceLow
        expr: skiff_disk_free_bytes < 512 * 1024^2 or skiff_disk_free_bytes < skiff_disk_reserve_bytes
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The node {{ $labels.node }} has only {{ humanize1024 $value }}B of free disk space
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#disk-space-is-low
      - alert: SkiffDiskSlow
        expr: histogram_quantile(0.99, rate(skiff_log_sync_latency_seconds_bucket[5m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The node {{ $labels.node }} takes up to {{ humanizeDuration $value }} to sync its log
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-disk-is-slow
      - alert: SkiffStateDamaged
        expr: skiff_state_damaged == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The state of the node {{ $labels.node }} is corrupt, and has not been repaired
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-replica-is-damaged
      # A repair usually ends before SkiffStateDamaged fires. The next start no longer exports the
      # metric, so the rule looks back.
      - alert: SkiffStateRepaired
        expr: time() - max_over_time(skiff_state_repair_timestamp_seconds[1h]) < 3600
        labels:
          severity: warning
        annotations:
          summary: The node {{ $labels.node }} repaired a corrupt state {{ humanizeDuration $value }} ago, so its disk may be failing
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-replica-was-repaired
      # Lower both thresholds if your certificates are renewed later than 14 days before they expire.
      - alert: SkiffCertificateExpiring
        expr: skiff_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The certificate of the node {{ $labels.node }}, or its CA, {{ if gt $value 0.0 }}expires in {{ humanizeDuration $value }}{{ else }}has expired{{ end }}
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-certificate-is-expiring
      - alert: SkiffCertificateExpiring
        expr: skiff_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: The certificate of the node {{ $labels.node }}, or its CA, {{ if gt $value 0.0 }}expires in {{ humanizeDuration $value }}{{ else }}has expired{{ end }}
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-certificate-is-expiring
      - alert: SkiffTLSReloadFailed
        expr: skiff_tls_reload_failed == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The node {{ $labels.node }} cannot reload its TLS files, and still trusts the earlier ones
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#tls-files-cannot-be-reloaded
      - alert: SkiffPlacementDegraded
        expr: max by (job, group) (skiff_placement_degraded) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The cluster {{ $labels.job }}{{ with $labels.group }}/{{ . }}{{ end }} does not fulfil its placement policy
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#the-placement-policy-is-not-fulfilled
      # Each node reports links from its own state, which may be behind. So the rule takes the best
      # value of any node.
      - alert: SkiffLinkStalled
        expr: |
          (
            max by (job, group, partner) (skiff_link_up) == 0
            or min by (job, group, partner) (skiff_link_refused) > 0
            or max by (job, group, partner) (min by (job, group, partner, direction) (skiff_link_delay_seconds)) > 300
          )
          and min by (job, group, partner) (skiff_link_enabled) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The link of {{ $labels.job }}{{ with $labels.group }}/{{ . }}{{ end }} with {{ $labels.partner }} does not replicate all writes
          description: '"skiff link status" has the reason. A cluster that was restored, recovered, relocated, rolled back or copied pauses its links until "skiff link resume".{{ if $labels.group }} "skiff serve" runs links only in the groups of --trusted-group.{{ end }}'
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-link-has-stalled
      - alert: SkiffMirrorStalled
        expr: |
          (
            max by (job, group, into) (skiff_mirror_up) == 0
            or min by (job, group, into) (skiff_mirror_delay_seconds) > 300
          )
          and min by (job, group, into) (skiff_mirror_enabled) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The mirror into "{{ $labels.into }}" of {{ $labels.job }}{{ with $labels.group }}/{{ . }}{{ end }} does not follow its source
          description: '"skiff mirror status" has the reason.{{ if $labels.group }} "skiff serve" runs mirrors only in the groups of --trusted-group.{{ end }}'
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-mirror-has-stalled
      - alert: SkiffViewLeaked
        expr: skiff_view_oldest_seconds > 1800
        labels:
          severity: warning
        annotations:
          summary: A snapshot, iterator or transaction at {{ $labels.node }} has been open for {{ humanizeDuration $value }}
          runbook_url: https://github.com/skiffdb/skiff/blob/main/docs/operations.md#a-leaked-view-keeps-old-data-on-disk
