# Replaces dropcopy-targets.yml in docker-compose.yml. The ingester runs only with `--profile dropcopy`.
- targets: ["dropcopy:9180"]
  labels: {demo: "true"}
