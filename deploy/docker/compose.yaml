# Three nodes with the counter example and the built-in store. Create their credentials first:
#   printf 'MESHNODE_SECRET=%s\nMESHNODE_HTTP_TOKEN=%s\n' "$(meshnode keygen)" "$(meshnode keygen)" >deploy/docker/.env
# Start them with "--profile init" the first time, which creates the store.
# The HTTP port has no TLS, so it is published only on loopback.
name: meshnode

x-node: &node
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
  environment:
    MESHNODE_BIND: 0.0.0.0:7101
    MESHNODE_SECRET: &secret ${MESHNODE_SECRET:?set it to the output of meshnode keygen}
    MESHNODE_JOIN: a:7101,b:7101,c:7101
    MESHNODE_BOOTSTRAP_EXPECT: "2" # a majority, so that two survivors of an outage become ready
    MESHNODE_STORE: builtin
    MESHNODE_DATA_DIR: /var/lib/meshnode
    MESHNODE_HTTP: 0.0.0.0:7180
    MESHNODE_HTTP_TOKEN: ${MESHNODE_HTTP_TOKEN:?set it to the output of meshnode keygen}
  healthcheck:
    test: [CMD, meshnode, health, --ready]
    interval: 2s
    start_period: 1m
  mem_limit: 1g # the node takes half of it, unless you set MESHNODE_MEMORY_LIMIT
  init: true
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  restart: unless-stopped
  stop_grace_period: 35s

services:
  a:
    <<: *node
    hostname: a
    volumes: ["a:/var/lib/meshnode"]
    ports: ["127.0.0.1:7180:7180"]
  b:
    <<: *node
    hostname: b
    volumes: ["b:/var/lib/meshnode"]
  c:
    <<: *node
    hostname: c
    volumes: ["c:/var/lib/meshnode"]
  init: # Only the first start may create a store, or lost volumes would go unnoticed.
    profiles: [init]
    image: localhost/meshnode:local
    command: [store, init, "--addr=a:7101", --nodes=3]
    environment:
      MESHNODE_SECRET: *secret
    restart: on-failure
    depends_on:
      a: {condition: service_healthy}

volumes:
  a:
  b:
  c:
