# config/cluster.toml in containers: three NATS servers from the official image, and three nodes.
# All containers share one network namespace, so that the config's loopback addresses apply. Each node has its own volume.
# Ports are published on loopback only, because the containers use plain TCP without TLS.
#   docker-compose -f docker-compose.cluster.yml up --build
# To lose a node, and to bring it back:
#   docker-compose -f docker-compose.cluster.yml kill n1 nats-n1
#   docker-compose -f docker-compose.cluster.yml start nats-n1 n1

x-ordinal: &ordinal
  image: ordinal-exchange
  build: .

x-node: &node
  <<: *ordinal
  network_mode: "service:network"
  restart: unless-stopped
  stop_grace_period: 1m

x-nats: &nats
  image: nats:2.15
  network_mode: "service:network"
  restart: unless-stopped
  command: ["--config", "/data/nats.conf"]

services:
  # Holds the network namespace, so that it outlives any node.
  network:
    <<: *ordinal
    init: true
    restart: unless-stopped
    entrypoint: ["sleep", "infinity"]
    ports:
      - "127.0.0.1:9001:9001"
      - "127.0.0.1:9002:9002"
      - "127.0.0.1:9003:9003"
      - "127.0.0.1:9011:9011"
      - "127.0.0.1:9012:9012"
      - "127.0.0.1:9013:9013"
      - "127.0.0.1:9070:9070"
      - "127.0.0.1:9071:9071"
      - "127.0.0.1:9080:9080"
      - "127.0.0.1:9081:9081"
      - "127.0.0.1:9082:9082"

  config-n1:
    <<: *ordinal
    network_mode: none
    volumes: ["n1:/data"]
    command: ["nats-config", "config/cluster.toml", "--node", "n1", "--data", "/data"]

  nats-n1:
    <<: *nats
    volumes: ["n1:/data"]
    depends_on:
      config-n1: {condition: service_completed_successfully}

  n1:
    <<: *node
    volumes: ["n1:/data"]
    depends_on: [nats-n1, nats-n2, nats-n3]
    command: ["run", "config/cluster.toml", "--node", "n1", "--data", "/data", "--host", "0.0.0.0", "--plain-tcp"]

  config-n2:
    <<: *ordinal
    network_mode: none
    volumes: ["n2:/data"]
    command: ["nats-config", "config/cluster.toml", "--node", "n2", "--data", "/data"]

  nats-n2:
    <<: *nats
    volumes: ["n2:/data"]
    depends_on:
      config-n2: {condition: service_completed_successfully}

  n2:
    <<: *node
    volumes: ["n2:/data"]
    depends_on: [nats-n1, nats-n2, nats-n3]
    command: ["run", "config/cluster.toml", "--node", "n2", "--data", "/data", "--host", "0.0.0.0", "--plain-tcp"]

  config-n3:
    <<: *ordinal
    network_mode: none
    volumes: ["n3:/data"]
    command: ["nats-config", "config/cluster.toml", "--node", "n3", "--data", "/data"]

  nats-n3:
    <<: *nats
    volumes: ["n3:/data"]
    depends_on:
      config-n3: {condition: service_completed_successfully}

  n3:
    <<: *node
    volumes: ["n3:/data"]
    depends_on: [nats-n1, nats-n2, nats-n3]
    command: ["run", "config/cluster.toml", "--node", "n3", "--data", "/data", "--host", "0.0.0.0", "--plain-tcp"]

volumes:
  n1: {}
  n2: {}
  n3: {}
