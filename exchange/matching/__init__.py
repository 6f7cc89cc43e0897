"""The matcher: validates requests, matches orders and writes the trade tape."""
