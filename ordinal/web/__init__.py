"""The web server of the monitor role: its HTTP ports, and the APIs and the console that they serve."""
