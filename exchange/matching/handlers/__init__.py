"""The handlers of decoded input records. Each validates a request, then rejects it or calls the executor."""
