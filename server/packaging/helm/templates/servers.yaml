{{- $name := include "tribune.fullname" . }}
{{- $selector := include "tribune.selector" (list . "server") }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,51}$" $name) }}
{{- fail "The name of the release names Services too, so it must begin with a letter, and have at most 52 characters and no dots. Or set fullnameOverride" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-config
  {{- include "tribune.metadata" (list . "server" nil) | nindent 2 }}
data:
  server.hcl: {{ include "tribune.config" . | quote }}
  own.hcl: {{ quote .Values.config }}
  # Each server has a file of its own, so that their number changes without a restart, and so that no further
  # server can found a second cluster.
  {{- range until 9 }}
  {{ $name }}-{{ . }}.hcl: "{{ if lt . (int $.Values.servers) }}bootstrap_expect = {{ $.Values.servers }}{{ end }}"
  {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-server
  {{- include "tribune.metadata" (list . "server" nil) | nindent 2 }}
---
# A server that stops looks whether it is still wanted.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-server
  {{- include "tribune.metadata" (list . "server" nil) | nindent 2 }}
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-server
  {{- include "tribune.metadata" (list . "server" nil) | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-server }
subjects:
  - { kind: ServiceAccount, name: {{ $name }}-server, namespace: {{ quote .Release.Namespace }} }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "tribune.metadata" (list . "server" nil) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ $selector }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "tribune.metadata" (list . "server" nil) | nindent 2 }}
spec:
  replicas: {{ .Values.servers }}
  serviceName: {{ $name }}-servers
  # No server is ready without the others.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ $selector }}
  template:
    {{- include "tribune.pod" (list . "server" (dict "tribune/config" (print (include "tribune.config" .) .Values.config | sha256sum) "tribune/switched" (eq (toString .Values.rotation) "switch"))) | nindent 4 }}
      serviceAccountName: {{ $name }}-server
      terminationGracePeriodSeconds: 90
      {{- with (.Values.server).topologySpreadConstraints }}
      topologySpreadConstraints: {{ toJson . }}
      {{- end }}
      {{- with (.Values.server).affinity }}
      affinity: {{ toJson . }}
      {{- else }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            {{- range $key, $weight := dict "kubernetes.io/hostname" 100 "topology.kubernetes.io/zone" 50 }}
            - weight: {{ $weight }}
              podAffinityTerm:
                topologyKey: {{ $key }}
                labelSelector:
                  matchLabels: {{ $selector }}
            {{- end }}
      {{- end }}
      containers:
        - name: tribune
          {{- include "tribune.container" . | nindent 10 }}
          args:
            - agent
            - -advertise=$(POD_IP)
            - -config-file=/etc/tribune/server.hcl
            - -config-file=/etc/tribune/$(POD_NAME).hcl
            - -config-file=/etc/tribune/dns.hcl
            - -config-file=/etc/tribune/own.hcl
          env:
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            # For `kubectl exec`.
            - { name: CONSUL_HTTP_TOKEN_FILE, value: /etc/tribune/management.token }
            {{- range (.Values.server).extraEnv }}
            - {{ toJson . }}
            {{- end }}
          ports:
            - { name: https, containerPort: 8501 }
          # The next server restarts only when this one votes. There is no liveness probe: without a leader, a restart
          # does not help.
          readinessProbe:
            exec:
              command: [tribune, ready, -voter, -token-file=/var/lib/tribune/data/recovery.token]
            periodSeconds: 3
            timeoutSeconds: 10
          lifecycle:
            preStop:
              exec:
                command: [tribune, chart, stop, -name={{ $name }}, -kubernetes-namespace={{ .Release.Namespace }}]
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/tribune }
            - { name: files, mountPath: /etc/tribune, readOnly: true }
            {{- if .Values.backups.claim }}
            - { name: backups, mountPath: /var/backups }
            {{- end }}
      volumes:
        - name: files
          projected:
            defaultMode: 0440
            sources:
              - configMap: { name: {{ $name }}-config }
              - secret: { name: {{ $name }}, items: [{ key: cluster.key, path: cluster.key }] }
              - secret: { name: {{ $name }}, items: [{ key: next.key, path: next.key }], optional: true }
              - secret: { name: {{ $name }}-tokens }
        {{- with .Values.backups.claim }}
        - name: backups
          persistentVolumeClaim: { claimName: {{ quote . }} }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage }} }
