# Three nodes on one machine, which keep their records in volumes, and redis:6379 for clients of Redis:
#   docker compose --file docs/deploy/compose.yaml up --build --wait
name: hypercache

x-node: &node
  image: hypercache
  pull_policy: never  # `identities` builds it; several builds of one tag would race
  restart: unless-stopped
  depends_on: {identities: {condition: service_completed_successfully}}
  stop_grace_period: 45s  # a clean shutdown takes up to about 35 s
  mem_limit: 1280m  # at least one and a half times HYPERCACHE_MEMORY_MAX, and 500 MiB
  healthcheck:  # healthy: ready to serve
    test: [CMD, python, /opt/hypercache/healthcheck.py, /readyz]
    interval: 10s
    timeout: 10s
    start_period: 10m

x-options: &options
  HYPERCACHE_SEED: n1:7946,n2:7946,n3:7946
  HYPERCACHE_BOOTSTRAP_EXPECT: 3
  HYPERCACHE_DATA_DIR: /var/lib/hypercache
  HYPERCACHE_MEMORY_MAX: 512MiB
  HYPERCACHE_VALUE_MAX: 16MiB
  HYPERCACHE_RESP_ORDERED: "[::]:6379"
  HYPERCACHE_RESP_REDELIVER: all  # a job that a worker pops is not lost with its node
  HYPERCACHE_AUTH_FILE: /etc/auth/auth.toml

services:
  identities:  # makes the tokens and the secret of the nodes at the first start
    image: hypercache
    pull_policy: never
    build: {context: ../.., dockerfile: docs/deploy/Dockerfile}
    entrypoint:
      - sh
      - -ec
      - |
        umask 077
        test -s app.token || hypercache token app --scopes read,write --file auth.toml > app.token
        test -s ops.token || hypercache token ops --scopes read,write,admin --file auth.toml > ops.token
    healthcheck: {disable: true}
    volumes: ["auth:/var/lib/hypercache"]  # the image's working directory, whose owner a new volume takes over
  n1:
    <<: *node
    environment: {<<: *options, HYPERCACHE_NODE_ID: n1, HYPERCACHE_ADVERTISE: "n1:7946"}
    volumes: ["n1:/var/lib/hypercache", "auth:/etc/auth:ro"]
  n2:
    <<: *node
    environment: {<<: *options, HYPERCACHE_NODE_ID: n2, HYPERCACHE_ADVERTISE: "n2:7946"}
    volumes: ["n2:/var/lib/hypercache", "auth:/etc/auth:ro"]
  n3:
    <<: *node
    environment: {<<: *options, HYPERCACHE_NODE_ID: n3, HYPERCACHE_ADVERTISE: "n3:7946"}
    volumes: ["n3:/var/lib/hypercache", "auth:/etc/auth:ro"]
  redis:
    image: haproxy:lts
    restart: unless-stopped
    stop_signal: SIGTERM  # with the image's own signal, it would wait until all clients have left
    mem_limit: 256m
    environment: {REDIS_BIND: "0.0.0.0:6379", FOLLOW_DNS: 1}  # a container may come back at another address
    volumes: ["./haproxy/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]
    # ports: ["127.0.0.1:6379:6379"]  # for programs outside of containers
    depends_on:
      n1: {condition: service_healthy}
      n2: {condition: service_healthy}
      n3: {condition: service_healthy}

volumes: {auth: , n1: , n2: , n3: }
