{{- if include "tribune.hasNewDefaults" . }}
# Tells later upgrades with which defaults the installation began. Like the volumes, it outlives the release.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tribune.fullname" . }}-defaults
  {{- include "tribune.metadata" (list . "server" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
data:
  acquireIgnoresWait: "true"
{{- end }}
