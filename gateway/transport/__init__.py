"""Accepts TCP and TLS connections and drives their FIX sessions."""
