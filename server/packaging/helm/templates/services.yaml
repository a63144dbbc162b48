{{- $name := include "tribune.fullname" . }}
{{- $selector := include "tribune.selector" (list . "server") }}
{{- $unsynced := dict "consul.hashicorp.com/service-sync" "false" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-servers
  {{- include "tribune.metadata" (list . "server" $unsynced) | nindent 2 }}
spec:
  clusterIP: None
  # Servers are ready only after they have found each other by this name.
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    - { name: server, port: 8300 }
    - { name: gossip-tcp, port: 8301 }
    - { name: gossip-udp, port: 8301, protocol: UDP }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "tribune.metadata" (list . "server" (mergeOverwrite (dict) $unsynced .Values.service.annotations)) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  {{- with $.Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector: {{ $selector }}
  ports:
    - { name: https, port: 8501 }
    {{- if (.Values.xds).enabled }}
    - { name: xds, port: 18000 }
    {{- end }}
{{- range $suffix, $address := dict "dns" .Values.dns.clusterIP "dns-any" .Values.dns.anyClusterIP }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $suffix }}
  {{- include "tribune.metadata" (list $ "server" $unsynced) | nindent 2 }}
spec:
  {{- with $address }}
  clusterIP: {{ quote . }}
  {{- end }}
  {{- with $.Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  # Without a quorum, no server is ready, but each one still answers from its own state.
  publishNotReadyAddresses: {{ eq $suffix "dns-any" }}
  selector: {{ $selector }}
  ports:
    - { name: dns-tcp, port: 53, targetPort: 8600 }
    - { name: dns-udp, port: 53, targetPort: 8600, protocol: UDP }
{{- end }}
