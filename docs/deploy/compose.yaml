# Three nodes on one machine, which keep their records in volumes, and redis:6379 for clients of Redis:
#   docker compose --file docs/deploy/compose.yaml up --build --wait
name: hypercache

x-logging: &logging
  driver: json-file
  options: {max-size: 10m, max-file: "3"}

x-image: &image
  image: hypercache
  pull_policy: never  # `identities` builds it; several builds of one tag would race
  logging: *logging

x-node: &node
  <<: *image
  ports: ["127.0.0.1::8946"]  # the console; `docker compose port n1 8946` prints its address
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
  HYPERCACHE_TOKEN_FILE: /etc/auth/ops.token  # for commands in the container
  HYPERCACHE_BACKUP_MAX_AGE: 26h

# A directory of the machine, so that `down --volumes` does not delete the backups
x-backups: &backups "${BACKUP_DIR:-./backups}:/backups"

services:
  identities:  # makes the tokens and the secret of the nodes at the first start
    <<: *image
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
    logging: *logging
    restart: unless-stopped
    stop_signal: SIGTERM  # with the image's own signal, it would wait until all clients have left
    mem_limit: 256m
    environment: {REDIS_BIND: "0.0.0.0:6379", FOLLOW_DNS: 1}  # a container may come back at another address
    volumes: ["./haproxy/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]
    # ports: ["127.0.0.1:6379:6379"]  # for programs outside of containers
  backup-directory:  # Docker creates it for root
    <<: *image
    user: root
    entrypoint: [install, --directory, --owner=10001, --group=10001, --mode=700, /backups]
    healthcheck: {disable: true}
    volumes: [*backups]
  backup:
    <<: *image
    restart: unless-stopped
    init: true
    depends_on:
      identities: {condition: service_completed_successfully}
      backup-directory: {condition: service_completed_successfully}
    environment:
      HYPERCACHE_TARGET: n1:7946,n2:7946,n3:7946
      HYPERCACHE_TOKEN_FILE: /etc/auth/ops.token
      HYPERCACHE_TIMEOUT: 10s
      EVERY_SECONDS: 86400  # at midnight UTC, so that a restart neither starts nor postpones a backup
    entrypoint:
      - sh
      - -c
      - |
        while sleep $$((EVERY_SECONDS - $$(date +%s) % EVERY_SECONDS)); do
          timeout 12h hypercache export /backups/hypercache.hc --keep 7
        done
    healthcheck: {test: [CMD, test, -w, /backups], interval: 10s}  # `up --wait` fails without one
    volumes: [*backups, "auth:/etc/auth:ro"]

volumes: {auth: , n1: , n2: , n3: }
