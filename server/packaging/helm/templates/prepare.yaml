{{- $name := include "tribune.fullname" . }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $first := merge (dict "helm.sh/hook-weight" "-1") $hook }}
# The job creates the Secrets NAME and NAME-tokens and the ConfigMap NAME-ca. Like the volumes, they outlive the release.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-prepare
  {{- include "tribune.metadata" (list . "prepare" $first) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-prepare
  {{- include "tribune.metadata" (list . "prepare" $first) | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [secrets, configmaps], verbs: [create] }
  - { apiGroups: [""], resources: [configmaps], resourceNames: [{{ .Release.Name }}-ca], verbs: [get] }
  - { apiGroups: [""], resources: [secrets], resourceNames: [{{ $name }}, {{ $name }}-tokens], verbs: [get, patch] }
  - { apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-ca], verbs: [get, patch] }
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-prepare
  {{- include "tribune.metadata" (list . "prepare" $first) | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-prepare }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-prepare, namespace: {{ quote .Release.Namespace }} }
---
# The job also checks the new configuration, before any server can restart with it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-prepare
  {{- include "tribune.metadata" (list . "prepare" $first) | nindent 2 }}
data:
  server.hcl: {{ include "tribune.config" . | quote }}
  own.hcl: {{ quote .Values.config }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-prepare
  {{- include "tribune.metadata" (list . "prepare" $hook) | nindent 2 }}
spec:
  backoffLimit: 1
  template:
    {{- include "tribune.pod" (list . "prepare" nil) | nindent 4 }}
      serviceAccountName: {{ $name }}-prepare
      restartPolicy: Never
      volumes:
        - { name: files, configMap: { name: {{ $name }}-prepare } }
      initContainers:
        - name: validate
          {{- include "tribune.container" . | nindent 10 }}
          args: [validate, /etc/tribune/server.hcl, /etc/tribune/own.hcl]
          resources: {{ include "tribune.jobResources" . }}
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
            - -former-name={{ .Release.Name }}
            {{- with .Values.rotation }}
            - -rotation={{ . }}
            {{- end }}
          resources: {{ include "tribune.jobResources" . }}
