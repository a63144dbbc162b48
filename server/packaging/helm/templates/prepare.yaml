{{- $name := .Release.Name }}
{{- $hook := `helm.sh/hook: "pre-install,pre-upgrade", helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded"` }}
# The job creates the Secrets NAME and NAME-tokens and the ConfigMap NAME-ca. Like the volumes, they outlive the release.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-prepare
  annotations: { {{ $hook }}, helm.sh/hook-weight: "-1" }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-prepare
  annotations: { {{ $hook }}, helm.sh/hook-weight: "-1" }
rules:
  - { apiGroups: [""], resources: [secrets, configmaps], verbs: [create] }
  - { apiGroups: [""], resources: [secrets], resourceNames: [{{ $name }}], verbs: [get] }
  - { apiGroups: [""], resources: [secrets], resourceNames: [{{ $name }}-tokens], verbs: [get, patch] }
  - { apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-ca], verbs: [get, patch] }
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-prepare
  annotations: { {{ $hook }}, helm.sh/hook-weight: "-1" }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-prepare }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-prepare, namespace: {{ quote .Release.Namespace }} }
---
# The job also checks the new configuration, before any server can restart with it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-prepare
  annotations: { {{ $hook }}, helm.sh/hook-weight: "-1" }
data:
  server.hcl: {{ include "tribune.config" . | quote }}
  own.hcl: {{ quote .Values.config }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-prepare
  annotations: { {{ $hook }} }
spec:
  backoffLimit: 1
  template:
    metadata:
      labels: {{ include "tribune.labels" (list . "prepare") }}
    spec:
      {{- include "tribune.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-prepare
      restartPolicy: Never
      volumes:
        - { name: files, configMap: { name: {{ $name }}-prepare } }
      initContainers:
        - name: validate
          {{- include "tribune.container" . | nindent 10 }}
          args: [validate, /etc/tribune/server.hcl, /etc/tribune/own.hcl]
          resources: { requests: { cpu: 10m, memory: 32Mi }, limits: { memory: 128Mi } }
          volumeMounts:
            - { name: files, mountPath: /etc/tribune, readOnly: true }
      containers:
        - name: prepare
          {{- include "tribune.container" . | nindent 10 }}
          args:
            - chart
            - prepare
            - -name={{ $name }}
            - -kubernetes-namespace={{ .Release.Namespace }}
            - -datacenter={{ .Values.datacenter }}
          resources: { requests: { cpu: 10m, memory: 32Mi }, limits: { memory: 128Mi } }
