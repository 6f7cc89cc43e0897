# config/cluster.toml in containers: three NATS servers from the official image, and three nodes.
# All containers share one network namespace, so that the config's loopback addresses apply. Each node has its own volume.
# Ports are published on loopback only, because the containers use plain TCP and the published demo passwords.
#   docker compose -f docker-compose.cluster.yml up --build
#   docker compose -f docker-compose.cluster.yml exec n2 ordinal status
# After a restart of Docker, run `up` again: a container stays down if Docker starts it before `network`.
# To lose a node, and to bring it back:
#   docker compose -f docker-compose.cluster.yml kill n1 nats-n1
#   docker compose -f docker-compose.cluster.yml start nats-n1 n1
# To also start Prometheus, and Grafana at http://127.0.0.1:3000:
#   docker compose -f docker-compose.cluster.yml --profile monitoring up --build

x-probe: &probe
  interval: 10s
  timeout: 15s
  start_period: 60s

x-ordinal: &ordinal
  image: ordinal-exchange
  pull_policy: never
  environment: {ORDINAL_CONFIG: /config/cluster.toml}

x-node: &node
  <<: *ordinal
  network_mode: "service:network"
  restart: unless-stopped
  stop_grace_period: 3m

x-nats: &nats
  image: nats:2.15-alpine  # has `nc`, for the healthcheck
  network_mode: "service:network"
  restart: unless-stopped

services:
  # Holds the network namespace, so that it outlives any node. It also builds the image for all other services.
  network:
    <<: *ordinal
    build: .
    pull_policy: build
    init: true
    restart: unless-stopped
    entrypoint: ["sleep", "infinity"]
    healthcheck: {<<: *probe, test: ["CMD", "true"]}
    ports:
      - "127.0.0.1:9001:9001"
      - "127.0.0.1:9002:9002"
      - "127.0.0.1:9003:9003"
      - "127.0.0.1:9011:9011"
      - "127.0.0.1:9012:9012"
      - "127.0.0.1:9013:9013"
      - "127.0.0.1:9021:9021"
      - "127.0.0.1:9022:9022"
      - "127.0.0.1:9023:9023"
      - "127.0.0.1:9070:9070"
      - "127.0.0.1:9071:9071"
      - "127.0.0.1:9072:9072"
      - "127.0.0.1:9080:9080"
      - "127.0.0.1:9081:9081"
      - "127.0.0.1:9082:9082"

  config-n1:
    <<: *ordinal
    network_mode: none
    depends_on: [network]
    volumes: ["n1:/data"]
    command: ["nats-config", "--node", "n1"]
    healthcheck: {disable: true}

  nats-n1:
    <<: *nats
    volumes: ["n1:/data"]
    depends_on:
      config-n1: {condition: service_completed_successfully}
    command: ["--config", "/data/cluster/n1/nats.conf"]
    healthcheck: {<<: *probe, test: ["CMD", "nc", "-z", "127.0.0.1", "9041"]}

  n1:
    <<: *node
    volumes: ["n1:/data"]
    depends_on: [nats-n1, nats-n2, nats-n3]
    command: ["run", "--node", "n1", "--bots", "--host", "0.0.0.0", "--plain-tcp", "--allow-demo-credentials"]
    healthcheck:
      <<: *probe
      test: ["CMD", "bash", "-c", "exec <>/dev/tcp/127.0.0.1/9080 && printf 'GET /health/ready HTTP/1.0\\r\\n\\r\\n' >&0 && grep '^HTTP/1.. 200'"]

  config-n2:
    <<: *ordinal
    network_mode: none
    depends_on: [network]
    volumes: ["n2:/data"]
    command: ["nats-config", "--node", "n2"]
    healthcheck: {disable: true}

  nats-n2:
    <<: *nats
    volumes: ["n2:/data"]
    depends_on:
      config-n2: {condition: service_completed_successfully}
    command: ["--config", "/data/cluster/n2/nats.conf"]
    healthcheck: {<<: *probe, test: ["CMD", "nc", "-z", "127.0.0.1", "9042"]}

  n2:
    <<: *node
    volumes: ["n2:/data"]
    depends_on: [nats-n1, nats-n2, nats-n3]
    command: ["run", "--node", "n2", "--host", "0.0.0.0", "--plain-tcp", "--allow-demo-credentials"]
    healthcheck:
      <<: *probe
      test: ["CMD", "bash", "-c", "exec <>/dev/tcp/127.0.0.1/9081 && printf 'GET /health/ready HTTP/1.0\\r\\n\\r\\n' >&0 && grep '^HTTP/1.. 200'"]

  config-n3:
    <<: *ordinal
    network_mode: none
    depends_on: [network]
    volumes: ["n3:/data"]
    command: ["nats-config", "--node", "n3"]
    healthcheck: {disable: true}

  nats-n3:
    <<: *nats
    volumes: ["n3:/data"]
    depends_on:
      config-n3: {condition: service_completed_successfully}
    command: ["--config", "/data/cluster/n3/nats.conf"]
    healthcheck: {<<: *probe, test: ["CMD", "nc", "-z", "127.0.0.1", "9043"]}

  n3:
    <<: *node
    volumes: ["n3:/data"]
    depends_on: [nats-n1, nats-n2, nats-n3]
    command: ["run", "--node", "n3", "--host", "0.0.0.0", "--plain-tcp", "--allow-demo-credentials"]
    healthcheck:
      <<: *probe
      test: ["CMD", "bash", "-c", "exec <>/dev/tcp/127.0.0.1/9082 && printf 'GET /health/ready HTTP/1.0\\r\\n\\r\\n' >&0 && grep '^HTTP/1.. 200'"]

  prometheus:
    profiles: ["monitoring"]
    image: prom/prometheus:v2.53.0
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./config/monitoring/compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./config/monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro
      - ./config/monitoring/compose/cluster-targets.yml:/etc/prometheus/targets.yml:ro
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
  n1: {}
  n2: {}
  n3: {}
  prometheus: {}
