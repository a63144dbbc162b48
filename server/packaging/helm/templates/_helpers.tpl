{{/* With `helm upgrade --reuse-values`, the values that an earlier chart has lacked are nil. */}}

{{/* The beginning of all names. A dependency adds its own name, unless it was installed without it. */}}
{{- define "tribune.fullname" -}}
{{- $own := .Values.nameOverride | default .Chart.Name | lower }}
{{- $name := .Release.Name }}
{{- if and (or .Values.nameOverride (contains "/charts/" .Template.BasePath)) (ne $own $name) }}
{{- if not (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-ca") | dig "metadata" "annotations" "tribune/authority" "") }}
{{- $name = print $name "-" $own }}
{{- end }}
{{- end }}
{{- .Values.fullnameOverride | default $name }}
{{- end }}

{{/* The beginning of the names of objects that belong to no namespace. */}}
{{- define "tribune.global" -}}
{{ .Release.Namespace }}:{{ include "tribune.fullname" . }}
{{- end }}

{{/* The labels that select the pods of a part. The argument is a list of the root and the name of the part. */}}
{{- define "tribune.selector" -}}
{{- $root := first . }}
{{- $name := eq (include "tribune.fullname" $root) $root.Release.Name | ternary "tribune" ($root.Values.nameOverride | default $root.Chart.Name) }}
{{- dict "app.kubernetes.io/name" $name "app.kubernetes.io/instance" $root.Release.Name "app.kubernetes.io/component" (last .) | toJson }}
{{- end }}

{{/* The labels and annotations of an object. The argument is a list of the root, the part, and its own annotations. */}}
{{- define "tribune.metadata" -}}
{{- $root := first . }}
{{- $chart := dict "helm.sh/chart" (print $root.Chart.Name "-" $root.Chart.Version | replace "+" "_") "app.kubernetes.io/version" $root.Chart.AppVersion "app.kubernetes.io/managed-by" $root.Release.Service -}}
labels: {{ include "tribune.strings" (list $chart $root.Values.commonLabels (include "tribune.selector" (initial .) | fromJson)) }}
annotations: {{ include "tribune.strings" (list $root.Values.commonAnnotations (last .)) }}
{{- end }}

{{/* Merges a list of maps, of which the last one wins. `--set` makes numbers and booleans, which Kubernetes refuses. */}}
{{- define "tribune.strings" -}}
{{- $all := dict }}
{{- range . }}
{{- range $key, $value := . }}
{{- $_ := set $all $key (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- if kindIs "invalid" $value }}{{ $_ = unset $all $key }}{{ end }}
{{- end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* The metadata of a pod, and the beginning of its spec. The argument is that of tribune.metadata. */}}
{{- define "tribune.pod" -}}
{{- $values := (first .).Values }}
{{- $own := get (dict "server" $values.server "sync" $values.sync "prepare" $values.jobs "configure" $values.jobs) (index . 1) | default dict }}
{{- $restricted := fromYaml "{ runAsNonRoot: true, runAsUser: 8500, runAsGroup: 8500, fsGroup: 8500, fsGroupChangePolicy: OnRootMismatch, seccompProfile: { type: RuntimeDefault } }" -}}
metadata:
  labels: {{ include "tribune.strings" (list $values.commonLabels $values.podLabels $own.podLabels (include "tribune.selector" (initial .) | fromJson)) }}
  annotations: {{ include "tribune.strings" (list $values.commonAnnotations $values.podAnnotations $own.podAnnotations (last .)) }}
spec:
  enableServiceLinks: false
  imagePullSecrets: {{ toJson $values.imagePullSecrets }}
  nodeSelector: {{ toJson $values.nodeSelector }}
  tolerations: {{ toJson $values.tolerations }}
  {{- with $values.priorityClassName }}
  priorityClassName: {{ quote . }}
  {{- end }}
  securityContext:
    {{- range $key, $value := $values.podSecurityContext | default $restricted }}
    {{- if ne (toJson $value) `""` }}
    {{ $key }}: {{ toJson $value }}
    {{- end }}
    {{- end }}
{{- end }}

{{- define "tribune.container" -}}
{{- $restricted := fromYaml "{ allowPrivilegeEscalation: false, capabilities: { drop: [ALL] }, readOnlyRootFilesystem: true }" -}}
image: {{ required "Name the image: --set image=REGISTRY/tribune:VERSION" .Values.image | quote }}
{{- with .Values.imagePullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext: {{ .Values.securityContext | default $restricted | toJson }}
{{- end }}

{{- define "tribune.jobResources" -}}
{{ (.Values.jobs).resources | default (fromYaml "{ requests: { cpu: 10m, memory: 32Mi }, limits: { memory: 128Mi } }") | toJson }}
{{- end }}

{{/* The variables of a client of the servers. The argument is a list of the root and the name of the token. */}}
{{- define "tribune.client" -}}
- { name: CONSUL_HTTP_ADDR, value: "https://{{ include "tribune.fullname" (first .) }}.{{ (first .).Release.Namespace }}.svc:8501" }
- { name: CONSUL_CACERT, value: /etc/tribune/ca.pem }
- { name: CONSUL_HTTP_TOKEN_FILE, value: /etc/tribune/{{ last . }}.token }
{{- end }}

{{/* The servers restart when this changes. */}}
{{- define "tribune.config" -}}
{{- $name := include "tribune.fullname" . }}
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
next_cluster_key_file = "/etc/tribune/next.key"
node_meta { tribune-managed-by = "helm" }
{{- if (.Values.xds).enabled }}
ports { xds = 18000 }
{{- end }}
auto_encrypt { dns_san = {{ concat $names .Values.certificateNames | toJson }} }
ui_config { enabled = true }
backup {
  directory = "{{ if .Values.backups.claim }}/var/backups{{ else }}/var/lib/tribune/backups{{ end }}"
  interval  = {{ quote .Values.backups.interval }}
  retain    = {{ int .Values.backups.retain }}
}
{{- end }}
