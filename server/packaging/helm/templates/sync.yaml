{{- if .Values.sync.enabled }}
{{- $name := .Release.Name }}
{{- $role := printf "%s-sync" (include "tribune.global" .) }}
{{- $labels := include "tribune.labels" (list . "sync") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-sync
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $role }}
rules:
  - { apiGroups: [""], resources: [services, nodes], verbs: [list, watch] }
  - { apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch] }
  # Its id tells this cluster from others.
  - { apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $role }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $role }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-sync, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-sync
  labels: {{ $labels }}
spec:
  replicas: {{ .Values.sync.replicas }}
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
    spec:
      {{- include "tribune.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-sync
      containers:
        - name: sync
          {{- include "tribune.container" . | nindent 10 }}
          args:
            - sync
            - kubernetes
            - -cluster={{ .Values.sync.cluster }}
            - -only-annotated={{ .Values.sync.onlyAnnotated }}
            {{- range .Values.sync.allowNamespaces }}
            - {{ print "-allow-namespace=" . | quote }}
            {{- end }}
            {{- range .Values.sync.denyNamespaces }}
            - {{ print "-deny-namespace=" . | quote }}
            {{- end }}
          env:
            {{- include "tribune.client" (list . "sync") | nindent 12 }}
          resources: {{ toJson .Values.sync.resources }}
          volumeMounts:
            - { name: files, mountPath: /etc/tribune, readOnly: true }
      volumes:
        - name: files
          projected:
            sources:
              - configMap: { name: {{ $name }}-ca }
              - secret: { name: {{ $name }}-tokens, items: [{ key: sync.token, path: sync.token }] }
{{- end }}
