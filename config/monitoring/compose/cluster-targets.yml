# Replaces targets.yml in docker-compose.cluster.yml.
- targets: ["network:9080", "network:9081", "network:9082"]
