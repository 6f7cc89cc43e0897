"""The public market data API: REST, WebSocket and their OpenAPI document."""
