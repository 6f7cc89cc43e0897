"""Decoder activation, and the repairs after a poison record, a wrong clock or a data loss."""
