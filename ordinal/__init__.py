"""Tools for operating a venue: config, supervisor, monitoring, audit and the command line."""
