apiVersion: v1
kind: ConfigMap
metadata: {name: {{ include "hypercache.name" . }}-pod}
data:
  pod.py: |
    {{- .Files.Get "files/pod.py" | nindent 4 }}
