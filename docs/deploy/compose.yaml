# Three nodes on one machine, for a trial, without TLS for clients. Build the image first (Dockerfile).
#   docker compose up -d
#   docker compose exec node-0 spandrel node status
#
# Requests from outside of the containers need a token:
#   docker compose exec node-0 spandrel token create --role ingest
x-container: &container
  image: spandrel:0.4.0
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  restart: always
  stop_grace_period: 45s
  depends_on:
    join-secret: {condition: service_completed_successfully}

x-environment: &environment
  SPANDREL_HTTP_ADDR: 0.0.0.0:3200
  SPANDREL_OTLP_GRPC_ADDR: 0.0.0.0:4317
  SPANDREL_OTLP_HTTP_ADDR: 0.0.0.0:4318
  SPANDREL_LINK_ADDR: 0.0.0.0:7200
  # Seeds a new cluster, ignored later.
  SPANDREL_REPLICATION: "3"
  SPANDREL_PEERS: node-0:7200 node-1:7200 node-2:7200
  SPANDREL_PEERS_HTTP: http://node-0:3200 http://node-1:3200 http://node-2:3200
  # Node 0 founds a cluster only if all volumes are empty. If it has lost its own, it joins the others.
  SPANDREL_FOUND: if-all-empty
  SPANDREL_JOIN_SECRET_FILE: /join/secret

services:
  # Makes a random secret at the first start. At /data a new volume belongs to the user of the image.
  join-secret:
    <<: *container
    entrypoint: [sh, -c, "cd /data && umask 077 && { test -s secret || od -An -N32 -tx1 /dev/urandom | tr -dc 0-9a-f >secret; }"]
    network_mode: none
    volumes: ["join:/data"]
  node-0:
    <<: *node
    hostname: node-0
    environment:
      <<: *environment
      SPANDREL_ADVERTISE_ADDR: node-0:7200
    volumes: ["data-0:/data", "join:/join:ro"]
    ports: ["127.0.0.1:3200:3200", "127.0.0.1:4317:4317", "127.0.0.1:4318:4318"]
  node-1:
    <<: *node
    hostname: node-1
    environment:
      <<: *environment
      SPANDREL_ADVERTISE_ADDR: node-1:7200
    volumes: ["data-1:/data", "join:/join:ro"]
    ports: ["127.0.0.1:3201:3200", "127.0.0.1:4327:4317"]
  node-2:
    <<: *node
    hostname: node-2
    environment:
      <<: *environment
      SPANDREL_ADVERTISE_ADDR: node-2:7200
    volumes: ["data-2:/data", "join:/join:ro"]
    ports: ["127.0.0.1:3202:3200", "127.0.0.1:4337:4317"]

volumes:
  data-0:
  data-1:
  data-2:
  join:
