"""The clients of the ledger API (docs/venue/ledger.md) and the operator API (docs/venue/operator-api.md).

They need the core and the member's client does not, so this package imports their names only on demand.
"""

from importlib.util import find_spec
from typing import TYPE_CHECKING

from ordinal.core_check import explain_hidden_core

if TYPE_CHECKING:
    from ordinal.client.operator_names import *  # noqa: F403
else:

    def __getattr__(name: str) -> object:
        if name.isidentifier() and find_spec(f"{__name__}.{name}") is None:  # a submodule is imported as usual
            if problem := explain_hidden_core():
                raise ImportError(problem)
            from ordinal.client import operator_names

            if name in (*operator_names.__all__, "__all__"):
                return getattr(operator_names, name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        return __getattr__("__all__")
