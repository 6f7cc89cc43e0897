"""The decoders that split or filter a partition: user and clearing partitioners, and projections."""
