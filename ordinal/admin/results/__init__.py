"""The announcement and payment of a contract's result."""
