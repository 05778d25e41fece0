# Writes were lost some days ago, and again later: the alert comes each time, for a day or until the
# loss is acknowledged.
rule_files: [../../docs/deploy/prometheus/alerts.yml]
evaluation_interval: 1h
tests:
  # A node of an earlier release
  - interval: 1h
    input_series:
      # 0 until 3:00, 12 until 49:00, then 15; a restart at 99:00 begins with 7
      - series: 'hypercache_dist_possible_data_loss_total{job="hypercache", instance="n1:8946"}'
        values: 0x2 12x45 15x49 7x40
    alert_rule_test:
      - {alertname: HyperCacheDataLoss, eval_time: 2h}
      - &fires
        alertname: HyperCacheDataLoss
        eval_time: 3h
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache, instance: "n1:8946"}
            exp_annotations:
              summary: Writes may be lost, because too many nodes that hold a key restarted at once
              description: Writes may be lost if they were made before this node started
              runbook: docs/alerts/HyperCacheDataLoss.md
      - {<<: *fires, eval_time: 26h}
      - {alertname: HyperCacheDataLoss, eval_time: 27h}
      - {<<: *fires, eval_time: 49h}
      - {alertname: HyperCacheDataLoss, eval_time: 73h}
      - {<<: *fires, eval_time: 99h}
      - {alertname: HyperCacheDataLoss, eval_time: 123h}

  - interval: 1h
    input_series:
      # A loss at 3:00, which is acknowledged at 6:00; one of writes of any age at 10:00
      - series: 'hypercache_dist_possible_data_loss_total{job="hypercache", instance="n1:8946"}'
        values: 0x2 12x6 15x40
      - series: 'hypercache_dist_possible_data_loss_from_timestamp_seconds{job="hypercache", instance="n1:8946"}'
        values: 0x2 10000x2 0x44
      - series: 'hypercache_dist_possible_data_loss_until_timestamp_seconds{job="hypercache", instance="n1:8946"}'
        values: 0x2 10800x2 0x3 36000x40
    alert_rule_test:
      - {alertname: HyperCacheDataLoss, eval_time: 2h}
      - alertname: HyperCacheDataLoss
        eval_time: 5h
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache, instance: "n1:8946"}
            exp_annotations:
              summary: Writes may be lost, because too many nodes that hold a key restarted at once
              runbook: docs/alerts/HyperCacheDataLoss.md
              description: >-
                Writes may be lost if they were made from 1970-01-01 02:46:40 +0000 UTC
                to 1970-01-01 03:00:00 +0000 UTC
      - {alertname: HyperCacheDataLoss, eval_time: 6h}
      - &any_age
        alertname: HyperCacheDataLoss
        eval_time: 10h
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache, instance: "n1:8946"}
            exp_annotations:
              summary: Writes may be lost, because too many nodes that hold a key restarted at once
              runbook: docs/alerts/HyperCacheDataLoss.md
              description: Writes may be lost if they were made at any time up to 1970-01-01 10:00:00 +0000 UTC
      - {<<: *any_age, eval_time: 33h}
      - {alertname: HyperCacheDataLoss, eval_time: 34h}

  # A database has lost its rows. The loss is acknowledged at once, and the database is flushed after two days.
  - interval: 1h
    input_series:
      - series: 'hypercache_dist_possible_data_loss_until_timestamp_seconds{job="hypercache", instance="n1:8946"}'
        values: 0x60
      - series: 'hypercache_dist_ordered_damaged{job="hypercache", instance="n1:8946"}'
        values: 1x47 0x12
    alert_rule_test:
      - alertname: HyperCacheDataLoss
        eval_time: 47h
        exp_alerts:
          - exp_labels: {severity: critical, job: hypercache, instance: "n1:8946", commands: refused}
            exp_annotations:
              summary: Writes may be lost, because too many nodes that hold a key restarted at once
              description: An ordered database has lost its rows, and refuses commands until FLUSHDB
              runbook: docs/alerts/HyperCacheDataLoss.md
      - {alertname: HyperCacheDataLoss, eval_time: 48h}
