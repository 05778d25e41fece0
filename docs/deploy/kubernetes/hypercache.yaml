apiVersion: v1
kind: Service
metadata: {name: hypercache}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # nodes find each other before they are ready
  selector: {app: hypercache}
  ports: [{name: cache, port: 7946}, {name: http, port: 8946}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: hypercache}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: hypercache}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: hypercache}
spec:
  serviceName: hypercache
  podManagementPolicy: Parallel  # the first nodes wait for each other
  replicas: 3
  selector: {matchLabels: {app: hypercache}}
  template:
    metadata: {labels: {app: hypercache}}
    spec:
      serviceAccountName: hypercache
      terminationGracePeriodSeconds: 3600  # a node that leaves hands its keys over first
      securityContext: {runAsNonRoot: true, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:  # nodes that fail together should be few
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor  # a machine that takes no pods does not count as an empty one
          labelSelector: {matchLabels: {app: hypercache}}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector: {matchLabels: {app: hypercache}}
      containers:
        - name: node
          image: registry.example/hypercache  # made from docs/deploy/Dockerfile
          command: [python, /etc/pod/pod.py, start]
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}  # pod.py advertises it
            - {name: HYPERCACHE_NODE_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # Addresses of pods are used again, maybe by another cluster: nodes refuse each other then
            - {name: HYPERCACHE_CLUSTER_NAME, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # Empty before Kubernetes 1.35, which is the same as no zone
            - {name: HYPERCACHE_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: HYPERCACHE_BIND, value: "[::]:7946"}  # every interface, for IPv4 and IPv6
            - {name: HYPERCACHE_HTTP, value: "[::]:8946"}
            - {name: HYPERCACHE_SEED, value: "hypercache:7946"}
            - {name: HYPERCACHE_BOOTSTRAP_EXPECT, value: "3"}  # only if the API does not say how many replicas there are
            - {name: HYPERCACHE_JOIN, value: "1"}
            - {name: HYPERCACHE_MEMORY_MAX, value: "1GiB"}
            - {name: HYPERCACHE_VALUE_MAX, value: "16MiB"}
            - {name: HYPERCACHE_DATA_DIR, value: /var/lib/hypercache}
            - {name: HYPERCACHE_AUTH_FILE, value: /etc/auth/auth.toml}
            - {name: HYPERCACHE_TOKEN, valueFrom: {secretKeyRef: {name: hypercache-auth, key: ops.token}}}  # for preStop
          # At least one and a half times HYPERCACHE_MEMORY_MAX, and 500 MiB
          resources: {requests: {cpu: "1", memory: 2048Mi}, limits: {memory: 2048Mi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          # No liveness probe: a node that fails exits by itself, and one that waits or recovers has to stay
          readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 3}
          lifecycle:  # Kubernetes drops the output of a hook, so it goes to the log of the node
            preStop: {exec: {command: [sh, -c, "python /etc/pod/pod.py stop 2>&1 | tee -a /proc/1/fd/2"]}}
          ports: [{name: cache, containerPort: 7946}, {name: http, containerPort: 8946}]
          volumeMounts:
            - {name: pod, mountPath: /etc/pod}
            - {name: auth, mountPath: /etc/auth}
            - {name: data, mountPath: /var/lib/hypercache}
      volumes:
        - {name: pod, configMap: {name: hypercache-pod}}
        - {name: auth, secret: {secretName: hypercache-auth, defaultMode: 0440}}
  volumeClaimTemplates:  # they stay when pods or the StatefulSet are deleted
    - metadata: {name: data}
      # With ordered databases on over 3 pods, add space for history: docs/operating/disk.md
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 5Gi}}}
---
# pod.py reads the number of replicas
apiVersion: v1
kind: ServiceAccount
metadata: {name: hypercache}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: hypercache}
rules: [{apiGroups: [apps], resources: [statefulsets], resourceNames: [hypercache], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: hypercache}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: hypercache}
subjects: [{kind: ServiceAccount, name: hypercache}]
