"""The FIX message log: a diagnostic record of the bytes that each session exchanges.

It is separate from the sequenced log. A thread writes it, so that a disk that hangs cannot stop trading.

Credentials are masked before the input is queued for that thread, because a full queue drops chunks. If the chunk with
a password's tag were dropped, the thread could not recognize the password in the next chunk.
"""
