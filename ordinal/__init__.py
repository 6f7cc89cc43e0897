"""Ordinal, a FIX exchange. pytest loads this module in every run, so it imports the member's client only on demand."""

TYPE_CHECKING = False
if TYPE_CHECKING:
    from ordinal.client.member import ApiError, AsyncClient, Client, RejectError

__all__ = ["ApiError", "AsyncClient", "Client", "RejectError"]


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module 'ordinal' has no attribute {name!r}")
    from ordinal.client import member

    return getattr(member, name)
