"""The handlers of decoded input records, one for each kind of request or command."""
