# The demo venue with one container for each process. They share the volume that holds the log and the Unix sockets.
# Ports are published on loopback only, because the containers use plain TCP without TLS.
#   docker-compose up --build
# To also start the trading bots:
#   docker-compose --profile bots up --build
# To also book the member ACME's drop copy into PostgreSQL:
#   docker-compose --profile dropcopy up --build

x-connected-process: &connected-process
  image: ordinal-exchange
  build: .
  restart: unless-stopped
  volumes: ["data:/data"]

x-process: &process
  <<: *connected-process
  network_mode: none

services:
  sequencer:
    <<: *process
    command: ["process", "config/demo.toml", "sequencer", "--data", "/data"]

  matcher-a:
    <<: *process
    command: ["process", "config/demo.toml", "matcher-a", "--data", "/data"]

  matcher-b:
    <<: *process
    command: ["process", "config/demo.toml", "matcher-b", "--data", "/data"]

  partitioner-a:
    <<: *process
    command: ["process", "config/demo.toml", "partitioner-a", "--data", "/data"]

  partitioner-b:
    <<: *process
    command: ["process", "config/demo.toml", "partitioner-b", "--data", "/data"]

  clock-a:
    <<: *process
    command: ["process", "config/demo.toml", "clock-a", "--data", "/data"]

  clock-b:
    <<: *process
    command: ["process", "config/demo.toml", "clock-b", "--data", "/data"]

  marketdata-a:
    <<: *process
    command: ["process", "config/demo.toml", "marketdata-a", "--data", "/data"]

  marketdata-b:
    <<: *process
    command: ["process", "config/demo.toml", "marketdata-b", "--data", "/data"]

  clearing-a:
    <<: *process
    command: ["process", "config/demo.toml", "clearing-a", "--data", "/data"]

  clearing-b:
    <<: *process
    command: ["process", "config/demo.toml", "clearing-b", "--data", "/data"]

  gateway-1:
    <<: *connected-process
    ports: ["127.0.0.1:9001:9001", "127.0.0.1:9002:9002"]
    depends_on:
      operator: {condition: service_completed_successfully}
    command: ["process", "config/demo.toml", "gateway-1", "--data", "/data", "--host", "0.0.0.0", "--plain-tcp"]

  gateway-md:
    <<: *connected-process
    ports: ["127.0.0.1:9003:9003"]
    depends_on:
      operator: {condition: service_completed_successfully}
    command: ["process", "config/demo.toml", "gateway-md", "--data", "/data", "--host", "0.0.0.0", "--plain-tcp"]

  monitor:
    <<: *connected-process
    ports: ["127.0.0.1:9080:9080"]
    command: ["process", "config/demo.toml", "monitor", "--data", "/data", "--host", "0.0.0.0", "--plain-tcp"]

  ledger:
    <<: *connected-process
    ports: ["127.0.0.1:9070:9070"]
    depends_on:
      operator: {condition: service_completed_successfully}
    command: ["process", "config/demo.toml", "ledger", "--data", "/data", "--host", "0.0.0.0", "--plain-tcp"]

  # Publishes any reference data in the config that the venue does not have yet, then exits.
  operator:
    <<: *process
    restart: on-failure
    command: ["process", "config/demo.toml", "operator", "--data", "/data"]

  dropcopy:
    profiles: ["dropcopy"]
    image: ordinal-exchange
    build: .
    restart: unless-stopped
    ports: ["127.0.0.1:9180:9180"]
    depends_on: [postgres, gateway-1]
    environment: {ORDINAL_DROPCOPY_DB: "postgresql://dropcopy:demo@postgres/dropcopy"}
    command: ["dropcopy", "run", "config/dropcopy.toml", "--connect", "gateway-1:9002", "--http", "0.0.0.0:9180"]

  # Shares the gateway's network, so that it finds the order-entry port on loopback.
  bots:
    <<: *connected-process
    profiles: ["bots"]
    network_mode: "service:gateway-1"
    depends_on: [ledger]
    command: ["process", "config/demo.toml", "bots", "--data", "/data"]

  postgres:
    profiles: ["dropcopy"]
    image: postgres:15-bookworm
    restart: unless-stopped
    environment: {POSTGRES_USER: dropcopy, POSTGRES_PASSWORD: demo}
    volumes: ["postgres:/var/lib/postgresql/data"]

volumes:
  data: {}
  postgres: {}
