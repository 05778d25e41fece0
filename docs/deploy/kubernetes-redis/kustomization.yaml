# The same with one address for clients of Redis:
# kubectl apply --kustomize docs/deploy/kubernetes-redis
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes, service.yaml]
patches: [{path: patch.yaml}]
