"""What a process needs to run its roles: its config, its services, and the choice of engine and of decoders."""
