{{/* The labels of a part. The argument is a list of the root and the name of the part. */}}
{{- define "tribune.labels" -}}
{ app.kubernetes.io/name: tribune, app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}, app.kubernetes.io/component: {{ last . }} }
{{- end }}

{{/* The beginning of the names of objects that belong to no namespace. */}}
{{- define "tribune.global" -}}
{{ .Release.Namespace }}:{{ .Release.Name }}
{{- end }}

{{- define "tribune.pod" -}}
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 8500
  runAsGroup: 8500
  fsGroup: 8500
  # Otherwise each start would open the agent's private files to the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- end }}

{{- define "tribune.container" -}}
image: {{ required "Name the image: --set image=REGISTRY/tribune:VERSION" .Values.image | quote }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  capabilities: { drop: [ALL] }
  readOnlyRootFilesystem: true
{{- end }}

{{/* The variables of a client of the servers. The argument is a list of the root and the name of the token. */}}
{{- define "tribune.client" -}}
- { name: CONSUL_HTTP_ADDR, value: "https://{{ (first .).Release.Name }}.{{ (first .).Release.Namespace }}.svc:8501" }
- { name: CONSUL_CACERT, value: /etc/tribune/ca.pem }
- { name: CONSUL_HTTP_TOKEN_FILE, value: /etc/tribune/{{ last . }}.token }
{{- end }}

{{/* The servers restart when this changes. */}}
{{- define "tribune.config" -}}
{{- $name := .Release.Name }}
{{- $full := printf "%s.%s" $name .Release.Namespace }}
{{- $names := list $name $full (printf "%s.svc" $full) (printf "%s.svc.%s" $full .Values.clusterDomain) -}}
server           = true
secure           = true
datacenter       = {{ quote .Values.datacenter }}
data_dir         = "/var/lib/tribune/data"
cluster_key_file = "/etc/tribune/cluster.key"
client_addr      = "0.0.0.0"
retry_join       = ["{{ $name }}-servers.{{ .Release.Namespace }}.svc"]
retry_interval   = "2s"
auto_encrypt { dns_san = {{ concat $names .Values.certificateNames | toJson }} }
ui_config { enabled = true }
backup {
  directory = "{{ if .Values.backups.claim }}/var/backups{{ else }}/var/lib/tribune/backups{{ end }}"
  interval  = {{ quote .Values.backups.interval }}
  retain    = {{ int .Values.backups.retain }}
}
{{- end }}
