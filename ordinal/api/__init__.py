"""What the HTTP servers and their clients share.

The member's client installs alone, so these modules import nothing of the server. The exceptions are `admin_messages`
and `ledger`, which that client does not need: they are built from the records of the log.
"""
