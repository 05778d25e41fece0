# The same as kubernetes-redis, with TLS from the Secret hypercache-tls:
# kubectl apply --kustomize docs/deploy/kubernetes-secure
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../kubernetes-redis]
patches: [{path: patch.yaml}]
