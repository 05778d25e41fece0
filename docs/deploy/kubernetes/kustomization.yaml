# Create the Secret hypercache-auth and apply backups.yaml first: see docs/operating/containers.md
# kubectl apply --kustomize docs/deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [hypercache.yaml]
configMapGenerator: [{name: hypercache-pod, files: [pod.py]}]
configurations: [names.yaml]
