"""Sequenced streams: partitions, appenders, the log, publishers and readers. Independent of trading logic."""
