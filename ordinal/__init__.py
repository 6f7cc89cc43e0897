"""Ordinal, a FIX exchange. pytest loads this module in every run, so it imports the member's client only on demand."""

from importlib.util import find_spec

TYPE_CHECKING = False
if TYPE_CHECKING:
    from ordinal.client.member import *  # noqa: F403


def __getattr__(name: str) -> object:
    is_name = name.isidentifier() and not name.startswith("_")
    if name == "__all__" or (is_name and find_spec(f"{__name__}.{name}") is None):  # a submodule is imported as usual
        from ordinal.client import member

        if name in (*member.__all__, "__all__"):
            return getattr(member, name)
    raise AttributeError(f"module 'ordinal' has no attribute {name!r}")


def __dir__() -> list[str]:
    from ordinal.client import member

    return [*globals(), *member.__all__]
