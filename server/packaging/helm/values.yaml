# The image from server/packaging/build-image, in a registry that the nodes can reach. It is required.
image: ""
imagePullPolicy: ""
imagePullSecrets: []

# 1, 3, 5, 7 or 9. It may be changed later, in both directions.
servers: 3

# These cannot be changed later.
datacenter: dc1
storage: 10Gi
storageClass: ""
# Objects have the name of the release. As a dependency, or with nameOverride, they are called RELEASE-NAME.
nameOverride: ""
fullnameOverride: ""

# To rotate the cluster key, upgrade with trust, then with switch, then with finish. Read the guide first.
rotation: ""

# The DNS domain of Kubernetes, for the names in the certificates.
clusterDomain: cluster.local
# Further names and addresses in the certificates, such as those of a load balancer.
certificateNames: []

service:
  # The type of the Service for HTTPS. DNS has a Service of its own, because it needs no token.
  type: ClusterIP
  annotations: {}
  # Such as PreferDualStack. It also applies to the Services for DNS.
  ipFamilyPolicy: ""
xds:
  # Serves gRPC programs and Envoy at port 18000 of that Service.
  enabled: false
dns:
  # Fixed addresses for the two Services, so that the configuration of CoreDNS outlives the release.
  clusterIP: ""
  anyClusterIP: ""

backups:
  interval: 1h
  retain: 24
  # A PersistentVolumeClaim that all servers can mount. Without one, the leader uses its own volume.
  claim: ""

# More configuration of the servers, in HCL.
config: ""

# The quota of the state follows the limit of memory.
resources:
  requests: { cpu: 250m, memory: 1Gi }
  limits: { memory: 1Gi }

# For all objects.
commonLabels: {}
commonAnnotations: {}

# For all pods.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
# On OpenShift, set runAsUser, runAsGroup and fsGroup to "". Null works too, but not in the values of a parent chart.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 8500
  runAsGroup: 8500
  fsGroup: 8500
  # Otherwise each start would open the agent's private files to the group.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
securityContext:
  allowPrivilegeEscalation: false
  capabilities: { drop: [ALL] }
  readOnlyRootFilesystem: true

server:
  podLabels: {}
  podAnnotations: {}
  # Replaces the preference for different nodes and zones.
  affinity: {}
  topologySpreadConstraints: []
  # Such as { name: HTTPS_PROXY, value: ... }
  extraEnv: []

# The jobs before and after an installation or an upgrade. With a sidecar, they would not end.
jobs:
  podLabels: {}
  podAnnotations: {}
  # Replaces a limit of 128 MiB.
  resources: {}

sync:
  enabled: false
  # The instances are on the node kubernetes-CLUSTER.
  cluster: default
  allowNamespaces: []
  denyNamespaces: []
  onlyAnnotated: false
  # Whether the Service web of the namespace shop is called web-shop.
  addK8SNamespaceSuffix: true
  k8sTag: k8s
  # The address of a NodePort's instances: ExternalFirst, ExternalOnly or InternalOnly.
  nodePortSyncType: ExternalFirst
  # Whether the instances of a LoadBalancer are its pods.
  syncLoadBalancerEndpoints: false
  podLabels: {}
  podAnnotations: {}
  # All but one stand by.
  replicas: 1
  resources:
    requests: { cpu: 50m, memory: 128Mi }
