"""The member API: orders, fills and events over REST and WebSocket (decision 138)."""
