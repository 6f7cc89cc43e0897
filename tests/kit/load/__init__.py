"""Order load for a venue of real processes: configs, order programs, a fast client, and a check of its reports."""
