"""What the HTTP servers and their clients share. It imports nothing of the server, so the client installs alone."""
