# Rendered from docs/deploy/helm (b108cf164f21) by docs/deploy/render.py
# Leads to ready pods only. Kubernetes makes variables from its name in other pods, so the name must not begin with
# "hypercache", which would look like options. "redis" alone would set REDIS_PORT
apiVersion: v1
kind: Service
metadata: {name: redis-hypercache}
spec:
  selector: {app: hypercache}
  ports:
    - {name: redis, port: 6379, targetPort: redis}
