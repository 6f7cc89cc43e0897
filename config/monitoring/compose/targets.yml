# Replaces targets.yml in docker-compose.yml.
- targets: ["network:9080"]
