{{- $name := include "hypercache.name" . -}}
{{- $memory := include "hypercache.memoryMi" . | int -}}
{{- $limit := add (div (mul $memory 3) 2) 512 -}}
{{- $redis := include "hypercache.redisPorts" . | fromYaml -}}
{{- $tls := .Values.tls.secret -}}
{{- $grace := 3600 -}}
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true  # nodes find each other before they are ready
  selector: {app: {{ $name }}}
  ports: [{name: cache, port: 7946}, {name: http, port: 8946}]
{{- if $redis }}
---
# Leads to ready pods only. Kubernetes makes variables from its name in other pods, so the name must not begin with
# "hypercache", which would look like options. "redis" alone would set REDIS_PORT
apiVersion: v1
kind: Service
metadata: {name: redis-{{ $name }}}
spec:
  selector: {app: {{ $name }}}
  ports:
    {{- range $port, $number := $redis }}
    - {name: {{ $port }}, port: {{ $number }}, targetPort: {{ $port }}}
    {{- end }}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $name }}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: {{ $name }}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $name }}}
spec:
  serviceName: {{ $name }}
  podManagementPolicy: Parallel  # the first nodes wait for each other
  replicas: {{ .Values.replicas }}
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    metadata: {labels: {app: {{ $name }}}}
    spec:
      {{- include "hypercache.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: {{ $grace }}  # a node that leaves hands its keys over first
      topologySpreadConstraints:  # nodes that fail together should be few
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor  # a machine that takes no pods does not count as an empty one
          labelSelector: {matchLabels: {app: {{ $name }}}}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector: {matchLabels: {app: {{ $name }}}}
      containers:
        - name: node
          {{- include "hypercache.container" . | nindent 10 }}
          command: [python, /etc/pod/pod.py, supervise]
          env:
            - {name: SERVICE, value: {{ $name }}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
            - {name: POD_GRACE_SECONDS, value: "{{ $grace }}"}
            - {name: HYPERCACHE_NODE_ID, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            {{- if not .Values.options.zone }}
            # Empty before Kubernetes 1.35, which is the same as no zone
            - {name: HYPERCACHE_ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
            {{- end }}
            - {name: HYPERCACHE_BIND, value: "[::]:7946"}  # every interface, for IPv4 and IPv6
            - {name: HYPERCACHE_HTTP, value: "[::]:8946"}
            - {name: HYPERCACHE_BOOTSTRAP_EXPECT, value: "3"}  # only if the API does not say how many replicas there are
            - {name: HYPERCACHE_JOIN, value: "1"}
            - {name: HYPERCACHE_MEMORY_MAX, value: "{{ .Values.memory }}B"}
            - {name: HYPERCACHE_AUTH_FILE, value: /etc/auth/auth.toml}
            - {name: HYPERCACHE_TOKEN_FILE, value: /etc/auth/ops.token}  # for commands in the pod
            {{- if .Values.storage }}
            - {name: HYPERCACHE_DATA_DIR, value: /var/lib/hypercache}
            {{- else }}
            - {name: HYPERCACHE_MEMORY_ONLY, value: "1"}
            {{- end }}
            {{- if $tls }}
            # Names of single pods, as the certificate has them
            - {name: HYPERCACHE_ADVERTISE, value: "$(HYPERCACHE_NODE_ID).$(SERVICE).$(POD_NAMESPACE).svc:7946"}
            - name: HYPERCACHE_SEED
              value: "$(SERVICE)-0.$(SERVICE).$(POD_NAMESPACE).svc:7946,\
                $(SERVICE)-1.$(SERVICE).$(POD_NAMESPACE).svc:7946,\
                $(SERVICE)-2.$(SERVICE).$(POD_NAMESPACE).svc:7946"
            - {name: HYPERCACHE_TARGET, value: "$(HYPERCACHE_ADVERTISE)"}
            - {name: HYPERCACHE_TLS_CERT, value: /etc/tls/tls.crt}
            - {name: HYPERCACHE_TLS_KEY, value: /etc/tls/tls.key}
            - {name: HYPERCACHE_TLS_CA, value: /etc/tls/ca.crt}
            - {name: HYPERCACHE_TLS_MODE, value: {{ .Values.tls.mode }}}
            {{- else }}
            - {name: HYPERCACHE_SEED, value: "$(SERVICE):7946"}
            {{- end }}
            {{- $options := dict "value-max" "16MiB" }}
            {{- with .Values.redis }}
            {{- if .orderedPort }}
            {{- $_ := set $options "resp-ordered" (printf "[::]:%d" (int .orderedPort)) }}
            {{- $_ := set $options "resp-redeliver" "all" }}
            {{- end }}
            {{- if .cachePort }}{{ $_ := set $options "resp" (printf "[::]:%d" (int .cachePort)) }}{{ end }}
            {{- with .orderedCaches }}{{ $_ := set $options "resp-ordered-evict" (join "," .) }}{{ end }}
            {{- with .caches }}{{ $_ := set $options "resp-evict" (join "," .) }}{{ end }}
            {{- end }}
            {{- if .Values.backup.enabled }}{{ $_ := set $options "backup-max-age" .Values.backup.maxAge }}{{ end }}
            {{- range $option, $value := mergeOverwrite $options .Values.options }}
            - {name: HYPERCACHE_{{ $option | upper | replace "-" "_" }}, value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}}
            {{- end }}
          resources: {requests: {cpu: {{ quote .Values.cpu }}, memory: {{ $limit }}Mi}, limits: {memory: {{ $limit }}Mi}}
          # No liveness probe: a node that fails exits by itself, and one that waits or recovers has to stay
          readinessProbe:
            httpGet: {path: {{ if $redis }}"/readyz?quorum=1"{{ else }}/readyz{{ end }}, port: http{{ if $tls }}, scheme: HTTPS{{ end }}}
            periodSeconds: 2
            timeoutSeconds: 3
          lifecycle:  # Kubernetes drops the output of a hook that succeeds, so it goes to the log of the node
            preStop: {exec: {command: [sh, -c, "exec python /etc/pod/pod.py stop >>/proc/1/fd/2 2>&1"]}}
          ports:
            - {name: cache, containerPort: 7946}
            - {name: http, containerPort: 8946}
            {{- range $port, $number := $redis }}
            - {name: {{ $port }}, containerPort: {{ $number }}}
            {{- end }}
          volumeMounts:
            - {name: pod, mountPath: /etc/pod}
            - {name: auth, mountPath: /etc/auth}
            {{- if .Values.storage }}
            - {name: data, mountPath: /var/lib/hypercache}
            {{- end }}
            {{- if $tls }}
            - {name: tls, mountPath: /etc/tls}
            {{- end }}
      volumes:
        - {name: pod, configMap: {name: {{ $name }}-pod}}
        - {name: auth, secret: {secretName: {{ include "hypercache.secret" . }}, defaultMode: 0440}}
        {{- if $tls }}
        - {name: tls, secret: {secretName: {{ $tls }}, defaultMode: 0440}}
        {{- end }}
  {{- if .Values.storage }}
  volumeClaimTemplates:  # they stay when pods or the StatefulSet are deleted
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage }}}}
        {{- with .Values.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
  {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}}
---
# pod.py finds out how many pods are wanted, and reports failed handovers
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [""], resources: [namespaces], verbs: [get]}  # in a Role, only its own
  - {apiGroups: [""], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}}]
