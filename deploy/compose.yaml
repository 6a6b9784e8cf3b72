# Three nodes on one machine, for trials. docs/deployment.md has the commands.
name: skiff

x-node: &node
  image: registry.example/skiff:0.21.0 # built from the Dockerfile
  entrypoint: skiff serve --listen :9490 --dir /data/skiff --peer n1:9490,n2:9490,n3:9490
  environment:
    SKIFF_NODES: 127.0.0.1:9490 # for the health checks, and for "docker compose exec"
    SKIFF_SECRET_FILE: /run/secrets/cluster
  secrets: [cluster]
  restart: unless-stopped

services:
  n1:
    <<: *node
    command: n1:9490 --http :9489 --api :8080
    volumes: ["n1:/data"]
    healthcheck: {test: [CMD, skiff, wait, "n1:9490"], interval: 5s} # needs a quorum, and n1 in sync
    ports:
      - 127.0.0.1:9489:9489 # the web UI
      - 127.0.0.1:8080:8080 # the HTTP API
  n2:
    <<: *node
    command: n2:9490
    volumes: ["n2:/data"]
    healthcheck: {test: [CMD, skiff, wait, "n2:9490"], interval: 5s}
  n3:
    <<: *node
    command: n3:9490
    volumes: ["n3:/data"]
    healthcheck: {test: [CMD, skiff, wait, "n3:9490"], interval: 5s}

secrets:
  # A file would be mounted with its owner and mode, so the image's user could not read it.
  cluster: {environment: CLUSTER_SECRET}

volumes: {n1: {}, n2: {}, n3: {}} # a new volume gets the owner of the image's /data
