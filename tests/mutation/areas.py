"""The measured areas: their source files, and the tests that run them in the test's own process."""

from pathlib import Path
from typing import NamedTuple

SNAPSHOT_LAWS = (
    "tests/laws/test_decoder_laws.py::test_restore_at_any_record_equals_an_uninterrupted_run",
    "tests/laws/test_decoder_laws.py::test_snapshot_round_trips",
    "tests/laws/test_decoder_laws.py::test_a_lasting_part_has_the_same_bytes_in_every_snapshot",
)


class Area(NamedTuple):
    """`sources` are glob patterns, `tests` are arguments of pytest, and `keywords` is its `-k` expression."""

    sources: tuple[str, ...]
    tests: tuple[str, ...]
    keywords: str = ""

    def list_files(self) -> list[Path]:
        """Return the source files, relative to the repository's root."""
        return [path for pattern in self.sources for path in sorted(Path().glob(pattern))]


AREAS = {
    "positional": Area(
        (
            "exchange/streams/positional_rule.py",
            "exchange/streams/local/appender.py",
            "exchange/streams/jetstream/fold.py",
        ),
        (
            "tests/exchange/streams/test_positional_rule.py",
            "tests/exchange/streams/local/test_appender.py",
            "tests/exchange/streams/jetstream/test_fold.py",
        ),
    ),
    "matcher": Area(
        ("exchange/matching/**/*.py",),
        (
            "tests/exchange/matching",
            "tests/exchange/ledger/risk/test_policy.py",
            "tests/exchange/reference/test_trading_calendar.py",
            "tests/gateway/order_entry/test_connection_state.py",
            "tests/exchange/partitioners/test_user_partitioner.py",
            *SNAPSHOT_LAWS,
        ),
        "not test_short_programs and not reach_every_outcome and not each_golden_input"
        " and (matcher or not test_decoder_laws)",
    ),
    "ledger": Area(
        ("exchange/ledger/*.py", "exchange/ledger/transactor/*.py", "exchange/ledger/functions/*.py"),
        (
            "tests/exchange/ledger/transactor",
            "tests/exchange/ledger/risk",
            "tests/exchange/ledger/functions",
            *SNAPSHOT_LAWS,
        ),
        "not do_not_leak and not never_overcommitted and (transactor or risk or not test_decoder_laws)",
    ),
    "booking": Area(("ordinal/dropcopy/booking/*.py",), ("tests/ordinal/dropcopy/booking",), "not postgresql"),
    "storage": Area(
        ("exchange/streams/local/storage/*.py", "exchange/streams/local/replication/*.py"),
        ("tests/exchange/streams/local",),
    ),
    "fix-session": Area(("gateway/fix/session/*.py",), ("tests/gateway/fix/session",)),
    "sessions": Area(
        ("gateway/sessions/**/*.py",),
        (
            "tests/gateway/sessions",
            "tests/gateway/order_entry/test_orders_and_reports.py",
            "tests/gateway/order_entry/test_mass_requests_and_disconnects.py",
            "tests/gateway/drop_copy/test_application_replay.py",
            "tests/gateway/drop_copy/test_sessions.py",
            "tests/gateway/drop_copy/test_unread.py",
        ),
    ),
}
