"""Keeps Python's cycle collector out of a piece of work, and frees memory without it."""

import gc


class PostponedCollection:
    """A context manager whose block has no automatic garbage collection. One that is due runs after the block.

    Blocks may be nested, each with its own instance. In a process that has disabled collection, it stays disabled.
    """

    # This is a class because `contextmanager` costs several times as much, and each HTTP request has several blocks.

    def __enter__(self) -> None:
        self._was_enabled = gc.isenabled()
        # Disable it only if this block will enable it again. Another thread may have enabled it since the check above,
        # and an unconditional call would then leave it disabled for good.
        if self._was_enabled:
            gc.disable()

    def __exit__(self, *error: object) -> None:
        if self._was_enabled:
            gc.enable()


def drop_traceback(error: BaseException | None) -> None:
    """Remove the traceback of a handled error, so that the variables of its frames are freed at once.

    Call this if a library keeps the error in an object that those frames refer to, as aiohttp does in a request. That
    is a reference cycle. The collector counts objects and not bytes, so it would let thousands of large ones pile up.
    """
    if error is not None:
        error.__traceback__ = None
