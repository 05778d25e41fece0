# Pods lose their addresses after 5 minutes, so that Prometheus drops them as targets.
rule_files: [../../docs/deploy/prometheus/alerts.yml]
evaluation_interval: 1m
tests:
  # One of two pods; it is back after 20 minutes
  - interval: 1m
    input_series:
      - {series: 'up{job="hypercache", instance="a"}', values: 1x30}
      - {series: 'up{job="hypercache", instance="b"}', values: 1x4 stale _x14 1x10}
      - {series: 'hypercache_dist_ring_members{job="hypercache", instance="a"}', values: 2x30}
      - {series: 'hypercache_dist_members{job="hypercache", instance="a", state="dead"}', values: 0x4 1x14 0x10}
    alert_rule_test:
      - {alertname: HyperCacheNodeGone, eval_time: 6m}
      - &node_gone
        alertname: HyperCacheNodeGone
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache}
            exp_annotations:
              summary: Prometheus no longer finds a node; a second failure may make keys unavailable
              runbook: docs/alerts/HyperCacheNodeGone.md
      - {alertname: HyperCacheLinkDown, eval_time: 15m}
      - {alertname: HyperCacheClusterGone, eval_time: 15m}
      - {alertname: HyperCacheNodeGone, eval_time: 21m}

  # The same with a node of an earlier release
  - interval: 1m
    input_series:
      - {series: 'up{job="hypercache", instance="a"}', values: 1x10}
      - {series: 'hypercache_dist_members{job="hypercache", instance="a", state="dead"}', values: 0x4 1x5}
    alert_rule_test: [*node_gone]

  # A pod that was removed from the ring
  - interval: 1m
    input_series:
      - {series: 'up{job="hypercache", instance="a"}', values: 1x10}
      - {series: 'hypercache_dist_ring_members{job="hypercache", instance="a"}', values: 2x4 1x5}
      - {series: 'hypercache_dist_members{job="hypercache", instance="a", state="dead"}', values: 1x10}
    alert_rule_test: [{alertname: HyperCacheNodeGone, eval_time: 10m}]

  # All pods: the alert stays when Prometheus has forgotten their job
  - interval: 1m
    input_series: [{series: 'up{job="hypercache", instance="a"}', values: 1x4 stale}]
    alert_rule_test:
      - {alertname: HyperCacheClusterGone, eval_time: 6m}
      - alertname: HyperCacheClusterGone
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache}
            exp_annotations: &cluster_gone
              summary: Prometheus finds no node of a cluster
              runbook: docs/alerts/HyperCacheClusterGone.md
      - alertname: HyperCacheClusterGone
        eval_time: 25h
        exp_alerts: [{exp_labels: {severity: critical}, exp_annotations: *cluster_gone}]
