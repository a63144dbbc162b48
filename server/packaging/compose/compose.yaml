# Three secure servers, an agent that registers containers, a service with three instances, and its client.
# `./up` prepares the image and the secrets, and starts them. After that, Compose's own commands work.

x-server: &server
  image: ${TRIBUNE_IMAGE:?run ./up first}
  restart: unless-stopped
  secrets: [cluster.key]
  command: >-
    agent -server -bootstrap-expect=3 -data-dir=/var/lib/tribune
    -secure -cluster-key-file=/run/secrets/cluster.key
    -retry-join=server1 -retry-join=server2 -retry-join=server3 -retry-interval=2s

services:
  # A server keeps its name and its volume. Its address may change.
  server1: { <<: *server, hostname: server1, volumes: ["server1:/var/lib/tribune"] }
  server2: { <<: *server, hostname: server2, volumes: ["server2:/var/lib/tribune"] }
  server3: { <<: *server, hostname: server3, volumes: ["server3:/var/lib/tribune"] }

  agent:
    image: ${TRIBUNE_IMAGE}
    restart: unless-stopped
    hostname: agent
    command: >-
      agent -containers -data-dir=/var/lib/tribune -config-file=/run/secrets/tokens.hcl
      -ui -client=0.0.0.0 -dns-port=53 -hcl='addresses { http = "0.0.0.0" }'
      -retry-join=server1 -retry-join=server2 -retry-join=server3 -retry-interval=2s
    secrets: [tokens.hcl]
    volumes: ["agent:/var/lib/tribune", "/var/run/docker.sock:/var/run/docker.sock"]
    group_add: ["${DOCKER_GID}"]
    ports: ["127.0.0.1:${UI_PORT:-8500}:8500"]
    # Other containers name their DNS server by its address.
    networks: { default: { ipv4_address: "${NET:-10.85.0}.253" } }

  web:
    image: ${BUSYBOX_IMAGE}
    init: true
    command: httpd -f -p 80 -h /etc
    scale: 3
    expose: [80]
    labels:
      SERVICE_NAME: web
      SERVICE_CHECK_HTTP: /hostname

  client:
    image: ${BUSYBOX_IMAGE}
    init: true
    dns: ${NET:-10.85.0}.253
    command: sh -c 'while sleep 2; do nslookup -type=a web.service.consul; done'

networks:
  default:
    ipam: { config: [{ subnet: "${NET:-10.85.0}.0/24", ip_range: "${NET:-10.85.0}.0/25" }] }

volumes: { server1: {}, server2: {}, server3: {}, agent: {} }

secrets:
  cluster.key: { file: secrets/cluster.key }
  tokens.hcl: { file: secrets/tokens.hcl }
