"""The FIX message log: a diagnostic record of the bytes that each session exchanges.

It is outside the sequenced log, and a thread writes it, so that a disk that hangs cannot stop trading. Input is
redacted before it is queued. Dropping a chunk from a full queue then cannot separate a secret from its tag.
"""
