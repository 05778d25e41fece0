# Scrapes three nodes and evaluates the alerts:
#   prometheus --config.file=docs/deploy/prometheus/prometheus.yml
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

# alerting: {alertmanagers: [{static_configs: [{targets: ["alertmanager:9093"]}]}]}

scrape_configs:
  - job_name: hypercache
    static_configs:
      - targets: ["127.0.0.1:8946", "127.0.0.1:8947", "127.0.0.1:8948"]  # --http of each node
    # In Kubernetes, in place of the addresses: all pods behind the headless service; with IPv6, the type is AAAA
    # dns_sd_configs: [{names: [hypercache.default.svc], type: A, port: 8946}]
    # For nodes with --auth-file, as in all supplied deployments; any token will do, but only admins see clients by name:
    # authorization: {credentials_file: prometheus.token}
    # For nodes with TLS:
    # scheme: https
    # tls_config: {ca_file: ca.pem}  # in Kubernetes add server_name: hypercache.default.svc
