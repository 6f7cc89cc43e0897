"""The FIX message log: a diagnostic record of the bytes that each session exchanges.

It is separate from the sequenced log. A thread writes it, so that a disk that hangs cannot stop trading.

Credentials are masked before the input is queued for that thread. A full queue drops chunks, so masking them later
could miss a password whose tag was in a dropped chunk.
"""
