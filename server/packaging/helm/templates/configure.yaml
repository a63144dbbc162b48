{{- $name := .Release.Name }}
{{- $reviewer := printf "%s-reviewer" (include "tribune.global" .) }}
# With this account, the servers ask Kubernetes about the pods that log in.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-reviewer
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $reviewer }}
rules:
  - { apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create] }
  - { apiGroups: [""], resources: [serviceaccounts], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $reviewer }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ quote $reviewer }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-reviewer, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: {{ $name }}-reviewer
  annotations: { kubernetes.io/service-account.name: {{ $name }}-reviewer }
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-configure
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  template:
    metadata:
      labels: {{ include "tribune.labels" (list . "configure") }}
    spec:
      {{- include "tribune.pod" . | nindent 6 }}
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
          resources: { requests: { cpu: 10m, memory: 32Mi }, limits: { memory: 128Mi } }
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
