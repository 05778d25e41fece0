{{- $name := include "hypercache.name" . -}}
{{- $script := `key=helm-test:$HOSTNAME:$(date +%s); hypercache set "$key" "$key" --ttl 1m; test "$(hypercache get "$key")" = "$key"; hypercache del "$key"` -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  labels: { {{- $name }}-client: "true"}
  annotations: {helm.sh/hook: test, helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded"}
spec:
  {{- include "hypercache.commandPod" (dict "root" . "role" "test" "command" (list "sh" "-exc" $script)) | nindent 2 }}
