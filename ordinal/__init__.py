"""Ordinal, a FIX exchange. pytest loads this module in every run, so it imports the member's client only on demand."""

TYPE_CHECKING = False
if TYPE_CHECKING:
    from ordinal.client.member import *  # noqa: F403

# ruff: noqa: F405
__all__ = [
    "ApiError", "AsyncClient", "Balance", "Book", "Candle", "Client", "Fill", "Instrument", "Level", "MemberIdentity",
    "News", "NewsEvent", "Order", "OrderEvent", "Position", "Positions", "RejectError", "Settlement", "Trade",
    "to_frame",
]  # fmt: skip


def __getattr__(name: str) -> object:
    if name not in __all__:
        raise AttributeError(f"module 'ordinal' has no attribute {name!r}")
    from ordinal.client import member

    return getattr(member, name)


def __dir__() -> list[str]:
    return [*globals(), *__all__]
