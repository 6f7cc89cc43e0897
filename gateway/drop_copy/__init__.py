"""The drop-copy port."""
