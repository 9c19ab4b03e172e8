# Three nodes on one machine, for a trial, without TLS. Build the image first (Dockerfile).
#
# Links between containers are beyond loopback, so members ask for a join token:
#   docker compose up -d node-0
#   export SPANDREL_JOIN_TOKEN=$(docker compose exec -T node-0 spandrel token create --join)
#   docker compose up -d
#   docker compose exec node-0 spandrel node status
#
# Requests from outside of the containers need a token:
#   docker compose exec node-0 spandrel token create --role ingest
x-node: &node
  image: spandrel:0.4.0
  restart: always
  stop_grace_period: 45s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-environment: &environment
  SPANDREL_HTTP_ADDR: 0.0.0.0:3200
  SPANDREL_OTLP_GRPC_ADDR: 0.0.0.0:4317
  SPANDREL_OTLP_HTTP_ADDR: 0.0.0.0:4318
  SPANDREL_LINK_ADDR: 0.0.0.0:7200
  # Seeds a new cluster, ignored later.
  SPANDREL_REPLICATION: "3"
  SPANDREL_PEERS: node-0:7200 node-1:7200 node-2:7200
  SPANDREL_PEERS_HTTP: http://node-0:3200 http://node-1:3200 http://node-2:3200
  # For every node with an empty volume, also node 0 after it has lost its own. A token is valid for a day.
  SPANDREL_JOIN_TOKEN: ${SPANDREL_JOIN_TOKEN:-}

services:
  node-0:
    <<: *node
    hostname: node-0
    environment:
      <<: *environment
      SPANDREL_ADVERTISE_ADDR: node-0:7200
      # Take it away once the cluster is founded: then a node 0 whose volume is lost can only join.
      SPANDREL_FOUND: "true"
    volumes: ["data-0:/data"]
    ports: ["127.0.0.1:3200:3200", "127.0.0.1:4317:4317", "127.0.0.1:4318:4318"]
  node-1:
    <<: *node
    hostname: node-1
    environment:
      <<: *environment
      SPANDREL_ADVERTISE_ADDR: node-1:7200
    volumes: ["data-1:/data"]
    ports: ["127.0.0.1:3201:3200", "127.0.0.1:4327:4317"]
  node-2:
    <<: *node
    hostname: node-2
    environment:
      <<: *environment
      SPANDREL_ADVERTISE_ADDR: node-2:7200
    volumes: ["data-2:/data"]
    ports: ["127.0.0.1:3202:3200", "127.0.0.1:4337:4317"]

volumes:
  data-0:
  data-1:
  data-2:
