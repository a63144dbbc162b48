{{- $name := .Release.Name }}
{{- $labels := include "tribune.labels" (list . "server") }}
{{- $unsynced := dict "consul.hashicorp.com/service-sync" "false" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-servers
  labels: {{ $labels }}
  annotations: {{ toJson $unsynced }}
spec:
  clusterIP: None
  # Servers are ready only after they have found each other by this name.
  publishNotReadyAddresses: true
  selector: {{ $labels }}
  ports:
    - { name: server, port: 8300 }
    - { name: gossip-tcp, port: 8301 }
    - { name: gossip-udp, port: 8301, protocol: UDP }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
  annotations: {{ merge (dict) .Values.service.annotations $unsynced | toJson }}
spec:
  type: {{ .Values.service.type }}
  selector: {{ $labels }}
  ports:
    - { name: https, port: 8501 }
{{- range $suffix, $address := dict "dns" .Values.dns.clusterIP "dns-any" .Values.dns.anyClusterIP }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $suffix }}
  labels: {{ $labels }}
  annotations: {{ toJson $unsynced }}
spec:
  {{- with $address }}
  clusterIP: {{ quote . }}
  {{- end }}
  # Without a quorum, no server is ready, but each one still answers from its own state.
  publishNotReadyAddresses: {{ eq $suffix "dns-any" }}
  selector: {{ $labels }}
  ports:
    - { name: dns-tcp, port: 53, targetPort: 8600 }
    - { name: dns-udp, port: 53, targetPort: 8600, protocol: UDP }
{{- end }}
