{{- if .Values.sync.enabled }}
{{- $name := include "tribune.fullname" . }}
{{- $role := printf "%s-sync" (include "tribune.global" .) }}
{{- $selector := include "tribune.selector" (list . "sync") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-sync
  {{- include "tribune.metadata" (list . "sync" nil) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $role }}
  {{- include "tribune.metadata" (list . "sync" nil) | nindent 2 }}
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
  {{- include "tribune.metadata" (list . "sync" nil) | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $role }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-sync, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-sync
  {{- include "tribune.metadata" (list . "sync" nil) | nindent 2 }}
spec:
  replicas: {{ .Values.sync.replicas }}
  selector:
    matchLabels: {{ $selector }}
  template:
    {{- include "tribune.pod" (list . "sync" (dict "tribune/rotation" (.Values.rotation | default ""))) | nindent 4 }}
      serviceAccountName: {{ $name }}-sync
      containers:
        - name: sync
          {{- include "tribune.container" . | nindent 10 }}
          args:
            - sync
            - kubernetes
            - -cluster={{ .Values.sync.cluster }}
            - -only-annotated={{ .Values.sync.onlyAnnotated | default false }}
            - -listen=0.0.0.0:8080
            {{- range $key, $flag := dict "addK8SNamespaceSuffix" "add-k8s-namespace-suffix" "k8sTag" "k8s-tag" "nodePortSyncType" "node-port-sync-type" "syncLoadBalancerEndpoints" "sync-load-balancer-endpoints" }}
            {{- if hasKey $.Values.sync $key }}
            - {{ printf "-%s=%v" $flag (get $.Values.sync $key) | quote }}
            {{- end }}
            {{- end }}
            {{- range .Values.sync.allowNamespaces }}
            - {{ print "-allow-namespace=" . | quote }}
            {{- end }}
            {{- range .Values.sync.denyNamespaces }}
            - {{ print "-deny-namespace=" . | quote }}
            {{- end }}
          env:
            {{- include "tribune.client" (list . "sync") | nindent 12 }}
          # A restart does not end an outage of either side, and Kubernetes delays restarts that follow within ten minutes.
          livenessProbe:
            httpGet: { port: 8080, path: /health }
            periodSeconds: 30
            timeoutSeconds: 10
            failureThreshold: 22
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
