# Prometheus alert rules for Leasehold. They expect every member to be scraped by the job
# `leasehold`, and one cluster for each value of the label `cluster` (or no such label).
groups:
  - name: leasehold
    rules:
      # `leasehold silence` holds back every alert below.
      - record: cluster:leasehold_alerts_silenced:max
        expr: max by (cluster) (leasehold_alerts_silenced) == 1

      - alert: LeaseholdVipNotHeld
        expr: |
          max by (cluster, vrrp_instance) (leasehold_instance_held) == 0
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Nobody holds {{ $labels.vrrp_instance }}: see `leasehold status`."

      - alert: LeaseholdNoQuorum
        expr: |
          leasehold_quorum == 0
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no quorum, so its VIPs are down or cannot move."

      # Only the holder's checks decide where clients go.
      - alert: LeaseholdVirtualServerDown
        expr: |
          min by (cluster, virtual_server) (
            leasehold_virtual_server_quorum unless leasehold_virtual_server_held == 0
          ) == 0
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.virtual_server }} has too few real servers."

      # These two rules cover every problem that has no rule of its own.
      - alert: LeaseholdDown
        expr: |
          max by (cluster, code) (leasehold_condition{code!~"instance_unserved|no_quorum|too_few_real_servers"}) == 2
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Clients are refused ({{ $labels.code }}): see `leasehold health`."

      - alert: LeaseholdDegraded
        expr: |
          max by (cluster, code) (leasehold_condition{code!~"no_quorum|member_unreachable|disk_full"}) == 1
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The cluster is degraded ({{ $labels.code }}): see `leasehold health`."

      - alert: LeaseholdNotScraped
        expr: |
          up{job="leasehold"} == 0
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer."

      - alert: LeaseholdMemberLost
        expr: |
          max by (cluster, member) (leasehold_member_up and on (cluster, instance) leasehold_raft_is_leader == 1) == 0
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The leader cannot reach {{ $labels.member }}."

      - alert: LeaseholdFailover
        expr: |
          max by (cluster, cause) (increase(leasehold_moves_total{cause=~"expired|daemon_died|unserviceable|client_check_failed"}[10m])) > 0
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        labels: { severity: warning }
        annotations:
          summary: "A VIP failed over ({{ $labels.cause }}): see `leasehold events`."

      - alert: LeaseholdRealServerDown
        expr: |
          min by (cluster, virtual_server, real_server) (
            leasehold_real_server_up unless ignoring (real_server) leasehold_virtual_server_held == 0
          ) == 0
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.real_server }} of {{ $labels.virtual_server }} is down: see `leasehold rs list`."

      - alert: LeaseholdLeaseThreadLate
        expr: |
          increase(leasehold_lease_thread_lateness_seconds_count[10m])
            - ignoring (le) increase(leasehold_lease_thread_lateness_seconds_bucket{le="0.1"}[10m]) > 3
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} renews its leases over 100 ms late: it is overloaded, or is being paused."

      - alert: LeaseholdNotifyFailing
        expr: |
          increase(leasehold_notify_failures_total[15m]) > 0
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        labels: { severity: warning }
        annotations:
          summary: "Notifications fail on {{ $labels.instance }} ({{ $labels.way }}): see its log."

      - alert: LeaseholdDiskFull
        expr: |
          leasehold_disk_full == 1
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, and the configuration cannot be changed."

      - alert: LeaseholdConntrackFilling
        expr: |
          leasehold_conntrack_entries / (leasehold_conntrack_entries_limit > 0) >= 0.7
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The conntrack table of {{ $labels.instance }} is {{ $value | humanizePercentage }} full: raise net.netfilter.nf_conntrack_max."

      - alert: LeaseholdSourcePortsLow
        expr: |
          leasehold_real_server_source_ports_used / ignoring (real_server) group_left leasehold_source_ports_limit >= 0.7
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its source ports for {{ $labels.real_server }}: add VIPs to `source_nat`, or real servers."

      - alert: LeaseholdCertificateExpiring
        expr: |
          leasehold_certificate_expiry_timestamp_seconds - time() < 90 * 86400
          unless on (cluster) cluster:leasehold_alerts_silenced:max
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 90 days."
