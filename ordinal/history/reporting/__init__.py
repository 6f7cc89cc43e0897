"""End-of-day exports and surveillance reports, built on the merged trade tapes."""
