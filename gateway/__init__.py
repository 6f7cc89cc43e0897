"""The network edges: FIX sessions and HTTP APIs in front of the exchange's streams."""

if __name__ != "ordinal.gateway":  # in a checkout, a second name would load a second copy of every class
    raise ImportError("import this package as ordinal.gateway")
