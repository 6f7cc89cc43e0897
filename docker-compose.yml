# The demo venue with one container for each process. They share the volume that holds the log and the Unix sockets.
# Ports are published on loopback only, because the containers use plain TCP and the published demo passwords.
#   docker compose up --build
#   docker compose exec services ordinal status
# To run the sandbox instead, on the same ports:
#   docker compose up --build sandbox
# To also book the member ACME's drop copy into PostgreSQL:
#   docker compose --profile dropcopy up --build
# To also start Prometheus, and Grafana at http://127.0.0.1:3000:
#   docker compose --profile monitoring up --build

x-probe: &probe
  interval: 10s
  timeout: 15s
  start_period: 60s

x-ordinal: &ordinal
  image: ordinal-exchange
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 15s

x-connected-process: &connected-process
  <<: *ordinal
  network_mode: "service:network"
  volumes: ["data:/data"]

x-process: &process
  <<: *connected-process
  network_mode: none
  depends_on: [network]

services:
  # Holds the network namespace in which the member API and the bots find the gateway on loopback, so that it outlives
  # any of them. It also builds the image for all other services.
  network:
    <<: *ordinal
    build: .
    pull_policy: build
    init: true
    entrypoint: ["sleep", "infinity"]
    healthcheck: {<<: *probe, test: ["CMD", "true"]}
    ports:
      - "127.0.0.1:9001:9001"
      - "127.0.0.1:9002:9002"
      - "127.0.0.1:9003:9003"
      - "127.0.0.1:9070:9070"
      - "127.0.0.1:9080:9080"

  sequencer:
    <<: *process
    command: ["process", "sequencer"]
    healthcheck: {<<: *probe, test: ["CMD", "ordinal", "health", "/data/venue", "sequencer"]}

  matcher-a:
    <<: *process
    command: ["process", "matcher-a"]
    healthcheck: {<<: *probe, test: ["CMD", "ordinal", "health", "/data/venue", "matcher-a"]}

  matcher-b:
    <<: *process
    command: ["process", "matcher-b"]
    healthcheck: {<<: *probe, test: ["CMD", "ordinal", "health", "/data/venue", "matcher-b"]}

  clearing-a:
    <<: *process
    command: ["process", "clearing-a"]
    healthcheck: {<<: *probe, test: ["CMD", "ordinal", "health", "/data/venue", "clearing-a"]}

  clearing-b:
    <<: *process
    command: ["process", "clearing-b"]
    healthcheck: {<<: *probe, test: ["CMD", "ordinal", "health", "/data/venue", "clearing-b"]}

  gateway-1:
    <<: *connected-process
    depends_on:
      operator: {condition: service_completed_successfully}
    command: ["process", "gateway-1", "--host", "0.0.0.0", "--plain-tcp", "--allow-demo-credentials"]
    healthcheck: {<<: *probe, test: ["CMD", "ordinal", "health", "/data/venue", "gateway-1"]}

  # The market data gateway, the monitor and the ledger service.
  services:
    <<: *connected-process
    depends_on:
      operator: {condition: service_completed_successfully}
    command: ["process", "services", "--host", "0.0.0.0", "--plain-tcp", "--allow-demo-credentials"]
    healthcheck: {<<: *probe, test: ["CMD", "ordinal", "health", "/data/venue", "services"]}

  # Publishes any reference data in the config that the venue does not have yet, then exits.
  operator:
    <<: *process
    restart: on-failure
    command: ["process", "operator"]
    healthcheck: {disable: true}

  bots:
    <<: *connected-process
    depends_on: [gateway-1, services]
    command: ["process", "bots"]
    healthcheck: {<<: *probe, test: ["CMD", "ordinal", "health", "/data/venue", "bots"]}

  dropcopy:
    <<: *ordinal
    profiles: ["dropcopy"]
    ports: ["127.0.0.1:9180:9180"]
    depends_on: [postgres, gateway-1]
    environment: {ORDINAL_DROPCOPY_DB: "postgresql://dropcopy:demo@postgres/dropcopy"}
    command: ["dropcopy", "run", "dropcopy.toml", "--connect", "network:9002", "--http", "0.0.0.0:9180"]
    healthcheck:
      <<: *probe
      test: ["CMD", "python", "-c", "import urllib.request as r; r.urlopen('http://127.0.0.1:9180/health/ready')"]

  sandbox:
    <<: *ordinal
    profiles: ["sandbox"]
    network_mode: "service:network"
    command: ["sandbox", "--host", "0.0.0.0"]
    healthcheck:
      <<: *probe
      test: ["CMD", "python", "-c", "import urllib.request as r; r.urlopen('http://127.0.0.1:9080/health/ready')"]

  postgres:
    profiles: ["dropcopy"]
    image: postgres:15-bookworm
    restart: unless-stopped
    environment: {POSTGRES_USER: dropcopy, POSTGRES_PASSWORD: demo}
    volumes: ["postgres:/var/lib/postgresql/data"]
    healthcheck: {<<: *probe, test: ["CMD", "pg_isready", "--username", "dropcopy"]}

  prometheus:
    profiles: ["monitoring"]
    image: prom/prometheus:v2.53.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./config/monitoring/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./config/monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro
      - ./config/monitoring/compose/targets.yml:/etc/prometheus/targets.yml:ro
      - ./config/monitoring/compose/dropcopy-targets.yml:/etc/prometheus/dropcopy-targets.yml:ro
      - prometheus:/prometheus
    healthcheck: {<<: *probe, test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:9090/-/ready"]}

  grafana:
    profiles: ["monitoring"]
    image: grafana/grafana:11.1.0
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    depends_on: [prometheus]
    environment:
      PROMETHEUS_URL: http://prometheus:9090
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/ordinal.json
    volumes:
      - ./config/monitoring/grafana/provisioning/dashboards:/etc/grafana/provisioning/dashboards:ro
      - ./config/monitoring/grafana/provisioning/datasources:/etc/grafana/provisioning/datasources:ro
      - ./config/monitoring/grafana/dashboards:/etc/grafana/dashboards:ro
    healthcheck: {<<: *probe, test: ["CMD", "wget", "-q", "-O", "/dev/null", "http://127.0.0.1:3000/api/health"]}

volumes:
  data: {}
  postgres: {}
  prometheus: {}
