{{- $secret := include "hypercache.secret" . -}}
{{- if not (or .Values.auth.existingSecret (lookup "v1" "Secret" .Release.Namespace $secret)) -}}
{{- $tokens := dict -}}
{{- range list "app" "ops" "prometheus" }}{{ $_ := set $tokens . (printf "hct_%s" (randAlphaNum 43)) }}{{ end -}}
# A hook is not part of the release, so no upgrade, rollback or uninstallation changes the tokens or undoes a rotation
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  annotations: {helm.sh/hook: "pre-install,pre-upgrade", helm.sh/hook-delete-policy: hook-failed}
stringData:
  peer.secret: {{ randAlphaNum 64 | quote }}
  {{- range $id, $token := $tokens }}
  {{ $id }}.token: {{ $token }}
  {{- end }}
  auth.toml: |
    [peer]
    secret_file = "peer.secret"

    [[token]]
    id = "app"
    sha256 = "{{ sha256sum $tokens.app }}"
    scopes = ["read", "write"]

    [[token]]
    id = "ops"
    sha256 = "{{ sha256sum $tokens.ops }}"
    scopes = ["read", "write", "admin"]

    [[token]]
    id = "prometheus"
    sha256 = "{{ sha256sum $tokens.prometheus }}"
    scopes = ["read"]
    key_prefixes = ["-"]
{{- end }}
