# The address `monitoring.http` of each drop-copy ingester. One that does not answer raises an alert.
# - targets: ["ingester.example.com:9180"]

# The ingester of config/dropcopy.toml. The demo also runs without it, so the label `demo` excuses it unless it has
# answered in the last day. Never give that label to an ingester that you rely on.
- targets: ["127.0.0.1:9180"]
  labels: {demo: "true"}
