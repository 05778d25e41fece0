{{/* The name of the StatefulSet and its Service, and the start of all other names. */}}
{{- define "hypercache.name" -}}
{{- $name := ternary .Release.Name (printf "%s-hypercache" .Release.Name) (contains "hypercache" .Release.Name) -}}
{{- if gt (len $name) 44 -}}
{{- fail (printf "the name %s has %d characters (maximum 44); use a shorter release name" $name (len $name)) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "hypercache.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{- define "hypercache.secret" -}}
{{ .Values.auth.existingSecret | default (printf "%s-auth" (include "hypercache.name" .)) }}
{{- end -}}

{{- define "hypercache.memoryMi" -}}
{{- $number := .Values.memory | trimAll "MGi" | int -}}
{{ ternary (mul $number 1024) $number (hasSuffix "Gi" .Values.memory) }}
{{- end -}}

{{/* The open Redis ports, by name. */}}
{{- define "hypercache.redisPorts" -}}
{{- with .Values.redis -}}
{{- if and .orderedPort (eq (int .orderedPort) (int .cachePort)) -}}
{{- fail (printf "redis.orderedPort and redis.cachePort are both %d; change one, or set it to 0" (int .cachePort)) -}}
{{- end -}}
{{- if .orderedPort }}redis: {{ int .orderedPort }}{{ end }}
{{ if .cachePort }}redis-cache: {{ int .cachePort }}{{ end }}
{{- end -}}
{{- end -}}

{{/* Settings of every pod. */}}
{{- define "hypercache.pod" -}}
enableServiceLinks: false
# The default policy would make private files readable by the group at each mount
securityContext: {runAsNonRoot: true, fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
{{- with .Values.image.pullSecrets }}
imagePullSecrets: [{{ range . }}{name: {{ quote . }}},{{ end }}]
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end -}}

{{- define "hypercache.container" -}}
image: {{ include "hypercache.image" . }}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end -}}

{{/* A pod that runs commands against the cluster. Takes `root`, `role`, `command` and optionally `claim`. */}}
{{- define "hypercache.commandPod" -}}
{{- $name := include "hypercache.name" .root -}}
{{- $tls := .root.Values.tls.secret -}}
{{ include "hypercache.pod" .root }}
restartPolicy: Never
automountServiceAccountToken: false
containers:
  - name: {{ .role }}
    {{- include "hypercache.container" .root | nindent 4 }}
    command: {{ toJson .command }}
    env:
      - {name: SERVICE, value: {{ $name }}}
      - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
      - {name: HYPERCACHE_TARGET, value: "$(SERVICE).$(POD_NAMESPACE).svc:7946"}
      - {name: HYPERCACHE_TOKEN_FILE, value: /etc/auth/ops.token}
      - {name: HYPERCACHE_TIMEOUT, value: 10s}
      {{- if $tls }}
      - {name: HYPERCACHE_TLS_CA, value: /etc/tls/ca.crt}
      {{- end }}
    # A key is held in memory whole, and may be as large as a node's records
    resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: {{ add (include "hypercache.memoryMi" .root) 512 }}Mi}}
    volumeMounts:
      - {name: auth, mountPath: /etc/auth}
      {{- if $tls }}
      - {name: tls, mountPath: /etc/tls}
      {{- end }}
      {{- if .claim }}
      - {name: backups, mountPath: /backups}
      {{- end }}
volumes:
  - name: auth
    secret: {secretName: {{ include "hypercache.secret" .root }}, defaultMode: 0440, items: [{key: ops.token, path: ops.token}]}
  {{- if $tls }}
  - {name: tls, secret: {secretName: {{ $tls }}, items: [{key: ca.crt, path: ca.crt}]}}
  {{- end }}
  {{- if .claim }}
  - {name: backups, persistentVolumeClaim: {claimName: {{ .claim }}}}
  {{- end }}
{{- end -}}
