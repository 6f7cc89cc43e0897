"""The trading logic of a symbol partition: order book, matcher and user partitioner."""
