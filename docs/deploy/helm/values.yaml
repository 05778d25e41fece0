# See docs/operating/containers.md.
image:
  repository: registry.example/hypercache  # built from docs/deploy/Dockerfile
  tag: ""  # default: the chart's appVersion
  pullSecrets: []

replicas: 3  # 0 stops all nodes without removing them from the cluster
cpu: "1"
# For records, per node. The container's limit is one and a half times this, plus 512Mi
memory: 1Gi
# Per node, and fixed after the installation; see docs/operating/disk.md. "" runs without volumes
storage: 5Gi
storageClass: ""

redis:  # served by the Service redis-NAME; 0 closes a port
  orderedPort: 6379
  orderedCaches: []  # its databases in which every key may be evicted, such as [1]
  cachePort: 0
  caches: []

tls:
  secret: ""  # a Secret with tls.crt, tls.key and ca.crt; enables TLS on all ports
  mode: require  # prefer, while a running cluster moves to TLS

auth:
  # A Secret with auth.toml, peer.secret, ops.token and, for monitoring, prometheus.token. By default, NAME-auth is
  # generated once. Tools that only render the chart, such as Argo CD, would regenerate it and so need their own
  existingSecret: ""

backup:
  enabled: true
  schedule: "15 3 * * *"
  maxAge: 26h  # an alert fires if no backup finishes for this long
  keep: 7
  storage: 5Gi  # for `keep` + 1 exports
  storageClass: ""
  existingClaim: ""
  restoreFrom: ""  # default: the newest backup, NAME.hc; NAME.hc.1 is the one before

monitoring:  # for the Prometheus Operator
  podMonitor: false
  rules: false  # they cover all clusters, so enable them in one release per Prometheus
  labels: {}

networkPolicy:
  enabled: false
  # Peers that may connect, such as Prometheus, besides pods with the label NAME-client: "true"
  from: []

options: {}  # further options of the nodes, such as {log-format: json}
nodeSelector: {}
tolerations: []
