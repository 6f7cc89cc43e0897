"""The member API of a sandbox."""
