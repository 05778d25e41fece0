# Rendered from docs/deploy/helm (b108cf164f21) by docs/deploy/render.py
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: hypercache-backups
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 5Gi}}
