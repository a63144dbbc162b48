{{- $name := include "tribune.fullname" . }}
{{- $reviewer := printf "%s-reviewer" (include "tribune.global" .) }}
{{- $hook := dict "helm.sh/hook" "post-install,post-upgrade,post-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
# With this account, the servers ask Kubernetes about the pods that log in.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-reviewer
  {{- include "tribune.metadata" (list . "configure" nil) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $reviewer }}
  {{- include "tribune.metadata" (list . "configure" nil) | nindent 2 }}
rules:
  - { apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create] }
  - { apiGroups: [""], resources: [serviceaccounts], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $reviewer }}
  {{- include "tribune.metadata" (list . "configure" nil) | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $reviewer }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-reviewer, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: {{ $name }}-reviewer
  {{- include "tribune.metadata" (list . "configure" (dict "kubernetes.io/service-account.name" (print $name "-reviewer"))) | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-configure
  {{- include "tribune.metadata" (list . "configure" $hook) | nindent 2 }}
spec:
  backoffLimit: 2
  template:
    {{- include "tribune.pod" (list . "configure" nil) | nindent 4 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: configure
          {{- include "tribune.container" . | nindent 10 }}
          args:
            - chart
            - configure
            - -files=/etc/tribune
            {{- if .Values.sync.enabled }}
            - -cluster={{ .Values.sync.cluster }}
            {{- end }}
          env:
            {{- include "tribune.client" (list . "management") | nindent 12 }}
          resources: {{ include "tribune.jobResources" . }}
          volumeMounts:
            - { name: files, mountPath: /etc/tribune, readOnly: true }
      volumes:
        - name: files
          projected:
            sources:
              - configMap: { name: {{ $name }}-ca }
              - secret: { name: {{ $name }}-tokens }
              - secret:
                  name: {{ $name }}-reviewer
                  items: [{ key: token, path: reviewer.jwt }, { key: ca.crt, path: reviewer.crt }]
