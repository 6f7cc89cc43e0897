"""The FIX session protocol: Logon, sequence numbers, heartbeats and resends."""
