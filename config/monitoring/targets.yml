# The HTTP address of each monitor of the venue. A cluster has one on each node.
- targets: ["127.0.0.1:9080"]
