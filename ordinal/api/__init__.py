"""What the HTTP servers and their clients share.

The member's client installs alone, so these modules import nothing of the server. The exception is `admin_messages`,
which that client does not need: the operator API's entities are those of the log.
"""
