{{- $name := include "hypercache.name" . -}}
{{- $claim := printf "%s-backups" $name -}}
{{- $phase := lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim | dig "status" "phase" "" -}}
{{- if and .Values.backup.enabled (not .Values.backup.existingClaim) (ne $phase "Bound") -}}
# Many storage classes bind a claim only when a pod uses it, so `helm install --wait` would wait for the first backup
apiVersion: batch/v1
kind: Job
metadata: {name: {{ $name }}-volume-{{ .Release.Revision }}}
spec:
  template:
    spec:
      {{- include "hypercache.commandPod" (dict "root" . "role" "volume" "command" (list "test" "-w" "/backups") "claim" $claim) | nindent 6 }}
{{- end }}
