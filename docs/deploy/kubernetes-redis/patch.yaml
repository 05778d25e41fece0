apiVersion: apps/v1
kind: StatefulSet
metadata: {name: hypercache}
spec:
  template:
    spec:
      containers:
        - name: node
          env:
            - {name: HYPERCACHE_RESP_ORDERED, value: "[::]:6379"}
            - {name: HYPERCACHE_RESP_REDELIVER, value: all}  # a job that a worker pops is not lost with its node
          readinessProbe: {httpGet: {path: "/readyz?quorum=1"}}  # a pod that is cut off gets no new clients
          ports: [{name: redis, containerPort: 6379}]
