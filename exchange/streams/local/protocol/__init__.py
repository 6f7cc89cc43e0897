"""The block format and the socket protocol of the local engine."""
