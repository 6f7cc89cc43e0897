# Replaces targets.yml in docker-compose.yml.
- targets: ["venue:9080"]
