# Rendered from docs/deploy/helm (b108cf164f21) by docs/deploy/render.py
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
      enableServiceLinks: false
      # The default policy would make private files readable by the group at each mount
      securityContext: {runAsNonRoot: true, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
      serviceAccountName: hypercache
      terminationGracePeriodSeconds: 3600  # a node that leaves hands its keys over first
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
          image: registry.example/hypercache:0.12.0.dev0
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          command: [python, /etc/pod/pod.py, supervise]
          env:
            - {name: SERVICE, value: hypercache}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
            - {name: POD_GRACE_SECONDS, value: "3600"}
            - {name: HYPERCACHE_NODE_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # Empty before Kubernetes 1.35, which is the same as no zone
            - {name: HYPERCACHE_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            - {name: HYPERCACHE_BIND, value: "[::]:7946"}  # every interface, for IPv4 and IPv6
            - {name: HYPERCACHE_HTTP, value: "[::]:8946"}
            - {name: HYPERCACHE_BOOTSTRAP_EXPECT, value: "3"}  # only if the API does not say how many replicas there are
            - {name: HYPERCACHE_JOIN, value: "1"}
            - {name: HYPERCACHE_MEMORY_MAX, value: "1GiB"}
            - {name: HYPERCACHE_AUTH_FILE, value: /etc/auth/auth.toml}
            - {name: HYPERCACHE_TOKEN_FILE, value: /etc/auth/ops.token}  # for commands in the pod
            - {name: HYPERCACHE_DATA_DIR, value: /var/lib/hypercache}
            - {name: HYPERCACHE_SEED, value: "$(SERVICE):7946"}
            - {name: HYPERCACHE_BACKUP_MAX_AGE, value: "26h"}
            - {name: HYPERCACHE_RESP_ORDERED, value: "[::]:6379"}
            - {name: HYPERCACHE_RESP_REDELIVER, value: "all"}
            - {name: HYPERCACHE_VALUE_MAX, value: "16MiB"}
          resources: {requests: {cpu: "1", memory: 2048Mi}, limits: {memory: 2048Mi}}
          # No liveness probe: a node that fails exits by itself, and one that waits or recovers has to stay
          readinessProbe:
            httpGet: {path: "/readyz?quorum=1", port: http}
            periodSeconds: 2
            timeoutSeconds: 3
          lifecycle:  # Kubernetes drops the output of a hook that succeeds, so it goes to the log of the node
            preStop: {exec: {command: [sh, -c, "exec python /etc/pod/pod.py stop >>/proc/1/fd/2 2>&1"]}}
          ports:
            - {name: cache, containerPort: 7946}
            - {name: http, containerPort: 8946}
            - {name: redis, containerPort: 6379}
          volumeMounts:
            - {name: pod, mountPath: /etc/pod}
            - {name: auth, mountPath: /etc/auth}
            - {name: data, mountPath: /var/lib/hypercache}
      volumes:
        - {name: pod, configMap: {name: hypercache-pod}}
        - {name: auth, secret: {secretName: hypercache-auth, defaultMode: 0440}}
  volumeClaimTemplates:  # they stay when pods or the StatefulSet are deleted
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 5Gi}}
