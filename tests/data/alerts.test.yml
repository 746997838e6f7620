# For `promtool test rules`. All is well for ten minutes, then everything fails; from minute 22 on,
# alerts are silenced.
rule_files: [../../docs/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'leasehold_alerts_silenced{instance="ds1"}', values: 0x21 1x20 }
      - { series: 'leasehold_instance_held{instance="ds1",vrrp_instance="web"}', values: 1x10 0x30 }
      - { series: 'leasehold_instance_held{instance="ds2",vrrp_instance="web"}', values: 0x41 }
      - { series: 'leasehold_quorum{instance="ds1"}', values: 1x10 0x30 }
      - { series: 'leasehold_virtual_server_quorum{instance="ds1",virtual_server="www"}', values: 1x10 0x30 }
      - { series: 'up{instance="ds1",job="leasehold"}', values: 1x10 0x30 }
      - { series: 'leasehold_raft_is_leader{instance="ds1"}', values: 1x41 }
      - { series: 'leasehold_member_up{instance="ds1",member="ds2"}', values: 1x10 0x30 }
      - { series: 'leasehold_member_up{instance="ds2",member="ds2"}', values: 1x41 }
      - { series: 'leasehold_moves_total{instance="ds1",cause="expired"}', values: 0x15 1x25 }
      - { series: 'leasehold_moves_total{instance="ds1",cause="moved"}', values: 0+1x41 }
      - { series: 'leasehold_real_server_up{instance="ds1",virtual_server="www",real_server="rs1"}', values: 1x10 0x30 }
      - { series: 'leasehold_lease_thread_lateness_seconds_count{instance="ds1"}', values: 0+400x41 }
      - { series: 'leasehold_lease_thread_lateness_seconds_bucket{instance="ds1",le="0.1"}', values: 0+400x10 4399+399x30 }
      - { series: 'leasehold_notify_failures_total{instance="ds1",way="mail"}', values: 0x15 1x25 }
      - { series: 'leasehold_disk_full{instance="ds1"}', values: 0x10 1x30 }
      - { series: 'leasehold_conntrack_entries{instance="ds1"}', values: 690x10 750x30 }
      - { series: 'leasehold_conntrack_entries_limit{instance="ds1"}', values: 1000x41 }
      - { series: 'leasehold_conntrack_entries{instance="ds2"}', values: 5x41 }
      - { series: 'leasehold_conntrack_entries_limit{instance="ds2"}', values: 0x41 }
      - { series: 'leasehold_real_server_source_ports_used{instance="ds1",real_server="rs1"}', values: 45000x10 48384x30 }
      - { series: 'leasehold_source_ports_limit{instance="ds1"}', values: 64512x41 }
      - { series: 'leasehold_certificate_expiry_timestamp_seconds{instance="ds1",certificate="ca"}', values: 7776900x41 }
      - { series: 'leasehold_condition{instance="ds1",code="balancing_failed"}', values: 0x10 2x30 }
      - { series: 'leasehold_condition{instance="ds1",code="path_down"}', values: 0x9 1x31 }
    alert_rule_test:
      - { alertname: LeaseholdDown, eval_time: 9m }
      - { alertname: LeaseholdDown, eval_time: 23m }
      - alertname: LeaseholdDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { code: balancing_failed, severity: critical }
            exp_annotations: { summary: "Clients are refused (balancing_failed): see `leasehold health`." }
      - { alertname: LeaseholdDegraded, eval_time: 19m }
      - { alertname: LeaseholdDegraded, eval_time: 23m }
      - alertname: LeaseholdDegraded
        eval_time: 21m
        exp_alerts:
          - exp_labels: { code: path_down, severity: warning }
            exp_annotations: { summary: "The cluster is degraded (path_down): see `leasehold health`." }
      - { alertname: LeaseholdVipNotHeld, eval_time: 9m }
      - { alertname: LeaseholdVipNotHeld, eval_time: 23m }
      - alertname: LeaseholdVipNotHeld
        eval_time: 20m
        exp_alerts:
          - exp_labels: { vrrp_instance: web, severity: critical }
            exp_annotations: { summary: "Nobody holds web: see `leasehold status`." }
      - { alertname: LeaseholdNoQuorum, eval_time: 9m }
      - { alertname: LeaseholdNoQuorum, eval_time: 23m }
      - alertname: LeaseholdNoQuorum
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: ds1, severity: critical }
            exp_annotations: { summary: "ds1 has no quorum, so its VIPs are down or cannot move." }
      - { alertname: LeaseholdVirtualServerDown, eval_time: 9m }
      - { alertname: LeaseholdVirtualServerDown, eval_time: 23m }
      - alertname: LeaseholdVirtualServerDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { virtual_server: www, severity: critical }
            exp_annotations: { summary: "www has too few real servers." }
      - { alertname: LeaseholdNotScraped, eval_time: 9m }
      - { alertname: LeaseholdNotScraped, eval_time: 23m }
      - alertname: LeaseholdNotScraped
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: ds1, job: leasehold, severity: warning }
            exp_annotations: { summary: "ds1 does not answer." }
      - { alertname: LeaseholdMemberLost, eval_time: 9m }
      - { alertname: LeaseholdMemberLost, eval_time: 23m }
      - alertname: LeaseholdMemberLost
        eval_time: 20m
        exp_alerts:
          - exp_labels: { member: ds2, severity: warning }
            exp_annotations: { summary: "The leader cannot reach ds2." }
      - { alertname: LeaseholdFailover, eval_time: 9m }
      - { alertname: LeaseholdFailover, eval_time: 23m }
      - alertname: LeaseholdFailover
        eval_time: 20m
        exp_alerts:
          - exp_labels: { cause: expired, severity: warning }
            exp_annotations: { summary: "A VIP failed over (expired): see `leasehold events`." }
      - { alertname: LeaseholdRealServerDown, eval_time: 9m }
      - { alertname: LeaseholdRealServerDown, eval_time: 23m }
      - alertname: LeaseholdRealServerDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { virtual_server: www, real_server: rs1, severity: warning }
            exp_annotations: { summary: "rs1 of www is down: see `leasehold rs list`." }
      - { alertname: LeaseholdLeaseThreadLate, eval_time: 9m }
      - { alertname: LeaseholdLeaseThreadLate, eval_time: 23m }
      - alertname: LeaseholdLeaseThreadLate
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: ds1, severity: warning }
            exp_annotations: { summary: "ds1 renews its leases over 100 ms late: it is overloaded, or is being paused." }
      - { alertname: LeaseholdNotifyFailing, eval_time: 9m }
      - { alertname: LeaseholdNotifyFailing, eval_time: 23m }
      - alertname: LeaseholdNotifyFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: ds1, way: mail, severity: warning }
            exp_annotations: { summary: "Notifications fail on ds1 (mail): see its log." }
      - { alertname: LeaseholdConntrackFilling, eval_time: 9m }
      - { alertname: LeaseholdConntrackFilling, eval_time: 23m }
      - alertname: LeaseholdConntrackFilling
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: ds1, severity: warning }
            exp_annotations: { summary: "The conntrack table of ds1 is 75% full: raise net.netfilter.nf_conntrack_max." }
      - { alertname: LeaseholdSourcePortsLow, eval_time: 9m }
      - { alertname: LeaseholdSourcePortsLow, eval_time: 23m }
      - alertname: LeaseholdSourcePortsLow
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: ds1, real_server: rs1, severity: warning }
            exp_annotations: { summary: "ds1 uses 75% of its source ports for rs1: add VIPs to `source_nat`, or real servers." }
      - { alertname: LeaseholdDiskFull, eval_time: 9m }
      - { alertname: LeaseholdDiskFull, eval_time: 23m }
      - alertname: LeaseholdDiskFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: ds1, severity: warning }
            exp_annotations: { summary: "The disk of ds1 is full, and the configuration cannot be changed." }
      - { alertname: LeaseholdCertificateExpiring, eval_time: 9m }
      - { alertname: LeaseholdCertificateExpiring, eval_time: 23m }
      - alertname: LeaseholdCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: ds1, certificate: ca, severity: warning }
            exp_annotations: { summary: "The ca certificate of ds1 expires within 90 days." }
