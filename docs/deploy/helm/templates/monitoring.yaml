{{- $name := include "hypercache.name" . -}}
{{- if .Values.monitoring.podMonitor -}}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: {{ $name }}, labels: {{ toJson .Values.monitoring.labels }}}
spec:
  selector: {matchLabels: {app: {{ $name }}}}
  podMetricsEndpoints:
    - port: http
      authorization: {credentials: {name: {{ include "hypercache.secret" . }}, key: prometheus.token}}
      {{- with .Values.tls.secret }}
      scheme: https
      tlsConfig: {ca: {secret: {name: {{ . }}, key: ca.crt}}, serverName: {{ $name }}.{{ $.Release.Namespace }}.svc}
      {{- end }}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: {{ $name }}, labels: {{ toJson .Values.monitoring.labels }}}
spec:
  {{- .Files.Get "files/alerts.yml" | required "files/alerts.yml is missing; copy the chart with cp -L" | nindent 2 }}
{{- end }}
