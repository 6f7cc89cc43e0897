"""The FIX message log: a diagnostic record of the bytes that each session exchanges (decision 83)."""
