{{- $name := include "hypercache.name" . -}}
{{- with .Values.backup -}}
{{- if .enabled -}}
{{- $claim := .existingClaim | default (printf "%s-backups" $name) -}}
{{- if not .existingClaim -}}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: {{ .storage }}}}
  {{- with .storageClass }}
  storageClassName: {{ . }}
  {{- end }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: {{ $name }}-backup}
spec:
  schedule: {{ quote .schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 43200  # a stuck job would block all later ones
      template:
        metadata: {labels: {app: {{ $name }}-backup, {{ $name }}-client: "true"}}
        spec:
          {{- $command := list "hypercache" "export" "/backups/$(SERVICE).hc" "--keep" (toString .keep) }}
          {{- include "hypercache.commandPod" (dict "root" $ "role" "backup" "command" $command "claim" $claim) | nindent 10 }}
---
# Never scheduled. To restore: kubectl create job restore --from=cronjob/{{ $name }}-restore
apiVersion: batch/v1
kind: CronJob
metadata: {name: {{ $name }}-restore}
spec:
  schedule: "0 0 31 2 *"
  suspend: true
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata: {labels: {app: {{ $name }}-restore, {{ $name }}-client: "true"}}
        spec:
          {{- $command = list "hypercache" "import" (printf "/backups/%s" (.restoreFrom | default "$(SERVICE).hc")) "--skip-existing" }}
          {{- include "hypercache.commandPod" (dict "root" $ "role" "restore" "command" $command "claim" $claim) | nindent 10 }}
{{- end }}
{{- end }}
