# The demo venue in one container, with its log on a volume.
# Ports are published on loopback only, because the containers use plain TCP and the published demo passwords.
#   docker compose up --build --remove-orphans
#   docker compose exec venue ordinal status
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

x-exchange: &exchange
  image: ordinal-exchange
  build: .
  pull_policy: build
  init: true
  restart: unless-stopped
  stop_grace_period: 3m
  ports:
    - "127.0.0.1:9001:9001"
    - "127.0.0.1:9002:9002"
    - "127.0.0.1:9003:9003"
    - "127.0.0.1:9070:9070"
    - "127.0.0.1:9080:9080"
  # The image has no curl, and starting Python every few seconds would cost far more CPU time than bash.
  healthcheck:
    <<: *probe
    test: ["CMD", "bash", "-c", "exec <>/dev/tcp/127.0.0.1/9080 && printf 'GET /health/ready HTTP/1.0\\r\\n\\r\\n' >&0 && grep '^HTTP/1.. 200'"]

# No service uses the network namespace of another, because Docker restarts containers in any order.
services:
  venue:
    <<: *exchange
    volumes: ["data:/data"]
    command: ["run", "--bots", "--host", "0.0.0.0", "--plain-tcp", "--allow-demo-credentials"]

  sandbox:
    <<: *exchange
    profiles: ["sandbox"]
    command: ["sandbox", "--host", "0.0.0.0"]

  dropcopy:
    profiles: ["dropcopy"]
    image: ordinal-exchange
    pull_policy: never
    restart: unless-stopped
    stop_grace_period: 15s
    ports: ["127.0.0.1:9180:9180"]
    depends_on: [postgres, venue]
    environment: {ORDINAL_DROPCOPY_DB: "postgresql://dropcopy:demo@postgres/dropcopy"}
    command: ["dropcopy", "run", "dropcopy.toml", "--connect", "venue:9002", "--plain-tcp", "--http", "0.0.0.0:9180"]
    healthcheck:
      <<: *probe
      test: ["CMD", "bash", "-c", "exec <>/dev/tcp/127.0.0.1/9180 && printf 'GET /health/ready HTTP/1.0\\r\\n\\r\\n' >&0 && grep '^HTTP/1.. 200'"]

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
