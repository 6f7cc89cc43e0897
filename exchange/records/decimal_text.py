"""Formats scaled integers as exact decimal text."""


def decimal_text(value: int, decimals: int) -> bytes:
    """Format value / 10**decimals, keeping trailing zeros: (1005, 2) is 10.05 and (1000, 2) is 10.00."""
    if not decimals:
        return b"%d" % value
    whole, fraction = divmod(abs(value), 10**decimals)
    return b"%b%d.%0*d" % (b"-" if value < 0 else b"", whole, decimals, fraction)
