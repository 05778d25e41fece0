# Backups are expected every 26 hours (93600 s).
rule_files: [../../docs/deploy/prometheus/alerts.yml]
evaluation_interval: 1h
tests:
  # The job never runs
  - interval: 1h
    input_series:
      - &expected {series: 'hypercache_dist_backup_max_age_seconds{job="hypercache", instance="a"}', values: 93600x60}
      - {series: 'hypercache_dist_backup_timestamp_seconds{job="hypercache", instance="a"}', values: 0x60}
    alert_rule_test:
      - {alertname: HyperCacheBackupMissing, eval_time: 26h}
      - &missing
        alertname: HyperCacheBackupMissing
        eval_time: 28h
        exp_alerts:
          - exp_labels: {severity: warning, job: hypercache}
            exp_annotations:
              summary: A scheduled backup has failed or has not run
              runbook: docs/alerts/HyperCacheBackupMissing.md

  # A backup after 10 hours, which a restart makes the node forget; the next fails, and one after 40 hours works
  - interval: 1h
    input_series:
      - *expected
      - {series: 'hypercache_dist_backup_timestamp_seconds{job="hypercache", instance="a"}', values: 0x9 36000x9 0x19 144000x20}
    alert_rule_test:
      - {alertname: HyperCacheBackupMissing, eval_time: 36h}
      - {<<: *missing, eval_time: 37h}
      - {alertname: HyperCacheBackupMissing, eval_time: 40h}

  # Backups are no longer wanted
  - interval: 1h
    input_series:
      - {series: 'hypercache_dist_backup_max_age_seconds{job="hypercache", instance="a"}', values: 93600x5 0x54}
      - {series: 'hypercache_dist_backup_timestamp_seconds{job="hypercache", instance="a"}', values: 60x60}
    alert_rule_test:
      - {alertname: HyperCacheBackupMissing, eval_time: 50h}
