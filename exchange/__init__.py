"""The exchange core: records, streams, decoders and trading rules. Independent of FIX."""

if __name__ != "ordinal.exchange":  # in a checkout, a second name would load a second copy of every class
    raise ImportError("import this package as ordinal.exchange")
