"""The module `ordinal` of an installation that has only the member's client.

The client's wheel contains this file as `ordinal.py`, and the client's code in `ordinal_client/`. The wheel thus shares
no file with a full Ordinal, and both can be installed together. On import, this module replaces itself with the full
Ordinal if one is installed, and otherwise with `ordinal_client`.
"""

import sys
from collections.abc import Iterator
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path


def _find_candidates() -> Iterator[ModuleSpec | None]:
    yield from (PathFinder.find_spec("ordinal", [entry]) for entry in sys.path)
    yield spec_from_file_location("ordinal", Path(__file__).with_name("ordinal_client") / "__init__.py")


def _load() -> None:
    for spec in _find_candidates():
        # Check for one of Ordinal's files, because an unrelated project on the package index is also named `ordinal`.
        if (
            spec
            and spec.loader
            and spec.origin
            and Path(spec.origin).with_name("client").joinpath("member.py").exists()
        ):
            sys.modules["ordinal"] = module = module_from_spec(spec)
            spec.loader.exec_module(module)
            return
    raise ImportError("the directory ordinal_client is missing; install the client again")


if __name__ == "ordinal":
    _load()
elif __name__ == "__main__":
    sys.exit("this environment has only the client; run the command `ordinal` of a full Ordinal")
