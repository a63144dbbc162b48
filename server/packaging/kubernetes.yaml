# Three secure servers. They need an image in a registry, and the secret `tribune`:
#   kubectl create secret generic tribune --from-literal=cluster.key="$(tribune keygen)"
# Each .hcl file in the secret is configuration, so a newer version of this manifest leaves a cluster's settings as they are.
apiVersion: v1
kind: Service
metadata:
  name: tribune-servers
spec:
  clusterIP: None
  # Servers are ready only after they have found each other by this name.
  publishNotReadyAddresses: true
  selector: { app: tribune-server }
  ports:
    - { name: server, port: 8300 }
    - { name: gossip-tcp, port: 8301 }
    - { name: gossip-udp, port: 8301, protocol: UDP }
---
apiVersion: v1
kind: Service
metadata:
  name: tribune
spec:
  selector: { app: tribune-server }
  ports:
    - { name: https, port: 8501 }
    - { name: dns-tcp, port: 53, targetPort: 8600 }
    - { name: dns-udp, port: 53, targetPort: 8600, protocol: UDP }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tribune
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: tribune-server }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tribune
spec:
  replicas: 3
  serviceName: tribune-servers
  # No server is ready without the others.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: tribune-server }
  template:
    metadata:
      labels: { app: tribune-server }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 8500
        # Otherwise each start would open the agent's private files to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: tribune-server }
      containers:
        - name: tribune
          image: tribune:0.5.0
          args:
            - agent
            - -server
            - -bootstrap-expect=3
            - -data-dir=/var/lib/tribune/data
            - -secure
            - -cluster-key-file=/etc/tribune/cluster.key
            - -config-dir=/etc/tribune
            - -advertise=$(POD_IP)
            - -client=0.0.0.0
            - -retry-join=tribune-servers
            - -retry-interval=2s
          env:
            - name: POD_IP
              valueFrom:
                fieldRef: { fieldPath: status.podIP }
          # There is no liveness probe: without a leader, a restart does not help.
          readinessProbe:
            exec:
              command: [tribune, ready]
            periodSeconds: 5
            timeoutSeconds: 10
          resources:
            requests: { cpu: 250m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
          volumeMounts:
            - { name: data, mountPath: /var/lib/tribune }
            - { name: key, mountPath: /etc/tribune, readOnly: true }
      volumes:
        - name: key
          secret: { secretName: tribune, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
