"""The FIX gateway: order entry, drop copy and market data sessions in front of the exchange's streams."""

if __name__ != "ordinal.gateway":  # in a checkout, a second name would load a second copy of every class
    raise ImportError("import this package as ordinal.gateway")
