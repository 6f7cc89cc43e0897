# Replaces targets.yml in docker-compose.yml.
- targets: ["monitor:9080"]
