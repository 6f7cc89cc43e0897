"""Public market data: the decoder that derives it from the trade tape, and the feed that serves it to subscribers."""
