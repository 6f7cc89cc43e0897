"""Errors of function validation and execution."""


class InvalidFunctionError(ValueError):
    """A module cannot be registered. The message gives the reason and the remedy."""


class TrapError(Exception):
    """A call was aborted. The message is stored in the transaction, so it never quotes wasmtime."""


class OutOfFuelError(Exception):
    """A call used all its fuel."""
