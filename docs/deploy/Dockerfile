# An image of one node. Build it at the top of the repository:
#   docker build --file docs/deploy/Dockerfile --tag hypercache .
FROM python:3.15-slim AS build
# What nodes need besides: for clients of Redis. Add otel to send spans.
ARG EXTRAS=lua,redis
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY actors actors
COPY cluster cluster
COPY chaos chaos
# Without its own pip, the environment is half as large. The byte code stays valid if a layer rounds the times of files
RUN python -m venv --without-pip /opt/hypercache \
    && pip --python /opt/hypercache/bin/python install --no-cache-dir --no-compile "./[$EXTRAS]" \
    && python -m compileall -q --invalidation-mode unchecked-hash /opt/hypercache/lib
COPY docs/deploy/healthcheck.py /opt/hypercache/
# The checkout may be private to its owner
RUN chmod 644 /opt/hypercache/healthcheck.py

FROM python:3.15-slim
COPY --from=build /opt/hypercache /opt/hypercache
# [::] is every interface, for IPv4 and IPv6, so the node starts only with credentials: see docs/operating/containers.md.
# With `all`, a job that a worker pops is not lost with its node
ENV PATH=/opt/hypercache/bin:$PATH \
    HYPERCACHE_BIND=[::]:7946 \
    HYPERCACHE_HTTP=[::]:8946 \
    HYPERCACHE_DEFAULT_DATA_DIR=/var/lib/hypercache \
    HYPERCACHE_RESP_REDELIVER=all
# A new volume takes over the owner. The import saves byte code of the standard library, which the image
# of Python lacks: otherwise each start would compile it
RUN install --directory --owner=10001 --group=10001 --mode=700 /var/lib/hypercache \
    && python -c "import cluster.node, urllib.request"
VOLUME /var/lib/hypercache
WORKDIR /var/lib/hypercache
USER 10001:10001
EXPOSE 7946 8946
# Checks liveness, not readiness: some platforms replace unhealthy containers, which would interrupt a recovery
HEALTHCHECK --interval=30s --timeout=10s --start-period=1m CMD ["python", "/opt/hypercache/healthcheck.py", "/healthz"]
ENTRYPOINT ["hypercache"]
CMD ["node"]
