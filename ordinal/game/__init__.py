"""`ordinal game`: rounds of trading for a class, run by a client of the operator and member APIs (decision 216)."""
