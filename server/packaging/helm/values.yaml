# The image from server/packaging/build-image, in a registry that the nodes can reach. It is required.
image: ""
imagePullSecrets: []

# 1, 3, 5, 7 or 9. It may be changed later, in both directions.
servers: 3

# These cannot be changed later.
datacenter: dc1
storage: 10Gi
storageClass: ""

# The DNS domain of Kubernetes, for the names in the certificates.
clusterDomain: cluster.local
# Further names and addresses in the certificates, such as those of a load balancer.
certificateNames: []

service:
  # The type of the Service for HTTPS. DNS has a Service of its own, because it needs no token.
  type: ClusterIP
  annotations: {}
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
nodeSelector: {}
tolerations: []

sync:
  enabled: false
  # The instances are on the node kubernetes-CLUSTER.
  cluster: default
  allowNamespaces: []
  denyNamespaces: []
  onlyAnnotated: false
  # All but one stand by.
  replicas: 1
  resources:
    requests: { cpu: 50m, memory: 128Mi }
