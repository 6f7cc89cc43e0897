"""Limits of functions (docs/reference/limits.md). They decide outcomes, so a change needs a new transactor version."""

MAX_SOURCE_BYTES = 1024 * 1024
MAX_MEMORY_PAGES = 32

# These bound the compile time and the native stack. Without them, a 4 KiB module can take many seconds to compile.
MAX_DEFINITIONS = 128
MAX_INSTRUCTIONS = 4096
MAX_BRANCHES = 256
MAX_LOOPS = 16
MAX_LOCALS = 64

FUEL = 100_000
MAX_HOST_CALLS = 128
MAX_WRITES = 32
"""Keeps a trade and its fee within MAX_TRANSACTION_BYTES, even with the longest names."""
