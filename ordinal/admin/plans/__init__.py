"""The plan log: the records that a change needs, and their publication to each partition."""
