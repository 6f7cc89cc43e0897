"""Encoding a snapshot only computes, so a forked child needs no lock of its parent's threads (decision 179)."""

import re
import sys
from types import FrameType
from typing import Any

import pytest

from exchange.decoding.checkpoints.compression import compress_base, compress_changes
from exchange.decoding.checkpoints.stored_snapshot import encode_part
from tests.laws.programs import CASES, Case, apply_all, small_pages
from tests.tidy.sources import modules, within

ALLOWED = (
    "exchange", "builtins", "array", "collections", "enum", "itertools", "functools", "_bisect", "_heapq",
    "_operator", "_struct", "decimal", "_decimal", "msgspec", "_hashlib", "zlib", "zstandard",
    "zstd",  # the module that older versions of zstandard give for their classes
)  # fmt: skip
"""The modules whose functions the child may call. Before adding one, check that it takes no lock and does no I/O."""
FORBIDDEN = ("exchange.runtime", "exchange.telemetry", "exchange.ledger.functions.sandbox")


@pytest.mark.long
@pytest.mark.parametrize("case", CASES, ids=[case.name for case in CASES])
def test_snapshot_calls_only_code_that_is_safe_after_a_fork(case: Case) -> None:
    called: set[str] = set()

    def record(frame: FrameType, event: str, function: Any) -> None:
        if event == "call":
            called.add(frame.f_globals["__name__"])
        elif event == "c_call" and function is not sys.setprofile:
            is_io = function in (open, print)
            called.add("io" if is_io else function.__module__ or type(function.__self__).__module__)

    with small_pages():
        decoder = case.make()
        apply_all(decoder, case.inputs(0, 150))
        sys.setprofile(record)
        try:
            for part in decoder.snapshot():
                encode_part(part)
                compress_changes(compress_base(part.encode()), b"later")
        finally:
            sys.setprofile(None)
    named_tuples = {name for name in called if name.startswith("namedtuple_")}
    assert [name for name in called - named_tuples if within(name, *FORBIDDEN) or not within(name, *ALLOWED)] == []


def test_only_the_encoding_of_a_snapshot_forks() -> None:
    """Other children must be new programs, and no Python code may run between their fork and exec."""
    pattern = re.compile(r"os\.fork|import .*\bfork|register_at_fork|multiprocessing|ProcessPool|preexec_fn")
    forking = [name for name, path in modules().items() if pattern.search(path.read_text())]
    assert forking == ["exchange.decoding.checkpoints.forked_encoding"]
