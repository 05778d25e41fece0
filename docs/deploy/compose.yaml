# Three nodes on one machine, which keep their records in volumes:
#   docker compose --file docs/deploy/compose.yaml up --build --wait
name: hypercache

x-node: &node
  image: hypercache
  pull_policy: never  # n1 builds it; several builds of one tag would race
  restart: unless-stopped
  stop_grace_period: 30s  # a clean shutdown takes up to 10 s
  mem_limit: 1024m  # one and a half times HYPERCACHE_MEMORY_MAX, and 200 MiB
  healthcheck:  # healthy: ready to serve
    test: [CMD, python, -c, "import urllib.request as web; web.urlopen('http://127.0.0.1:8946/readyz')"]
    interval: 10s
    timeout: 10s
    start_period: 10m
    start_interval: 1s

x-options: &options
  HYPERCACHE_SEED: n1:7946,n2:7946,n3:7946
  HYPERCACHE_BOOTSTRAP_EXPECT: 3
  HYPERCACHE_DATA_DIR: /var/lib/hypercache
  HYPERCACHE_MEMORY_MAX: 512MiB
  HYPERCACHE_INSECURE: 1  # only containers of this network reach the nodes

services:
  n1:
    <<: *node
    build: {context: ../.., dockerfile: docs/deploy/Dockerfile}
    environment: {<<: *options, HYPERCACHE_NODE_ID: n1, HYPERCACHE_ADVERTISE: "n1:7946"}
    volumes: ["n1:/var/lib/hypercache"]
  n2:
    <<: *node
    environment: {<<: *options, HYPERCACHE_NODE_ID: n2, HYPERCACHE_ADVERTISE: "n2:7946"}
    volumes: ["n2:/var/lib/hypercache"]
  n3:
    <<: *node
    environment: {<<: *options, HYPERCACHE_NODE_ID: n3, HYPERCACHE_ADVERTISE: "n3:7946"}
    volumes: ["n3:/var/lib/hypercache"]

volumes: {n1: , n2: , n3: }
