"""A decoder's output and snapshot bytes change only with its version (docs/internals/decoder-versions.md)."""

import pytest

from exchange.record_text import payload_text
from exchange.records.kinds import Kind
from exchange.records.registry import decode_record
from tests.golden.recordings import CASES, DIRECTORY, find_unversioned_change, load, load_inputs, replay


@pytest.mark.parametrize("name", CASES)
def test_decoder_reproduces_its_golden_file(name: str) -> None:
    recorded, replayed = load(name), replay(name, load_inputs())
    assert replayed["version"] == recorded["version"], "record the new version with `make golden`"
    if change := find_unversioned_change(recorded, replayed):
        pytest.fail(change)
    rejects = () if name == "risk" else ("quarantine",)
    assert {event for event, *_ in recorded["events"]} == {"output", "snapshot", *rejects}


def test_golden_files_cover_every_output_kind() -> None:
    payloads = [payload for name in CASES for event, *_, payload in load(name)["events"] if event != "snapshot"]
    output_kinds = {kind for kind in Kind if Kind.ORDER_ACCEPTED <= kind < Kind.EPOCH_BEGAN}
    output_kinds |= {Kind.INSTRUMENT_LISTED, Kind.TRADE_EXECUTED, Kind.TRADE_NOT_CLEARED}
    output_kinds |= {Kind.TRANSACTION, Kind.LISTING_CHANGED, Kind.INSTRUMENT_REDEFINED, Kind.KILL_SWITCH_CHANGED}
    output_kinds |= {kind for kind in Kind if Kind.GRANT_BUDGET <= kind <= Kind.BUDGET_REPORTED}
    output_kinds |= {Kind.REVOKE_BUDGET, Kind.BLOCK_ORDERS, Kind.CONTRACT_SETTLED, Kind.SETTLE_CONTRACT}
    output_kinds |= {kind for kind in Kind if Kind.INSTRUMENT_DEFINED <= kind <= Kind.INPUT_SKIPPED}
    output_kinds |= {Kind.ORDER_TRIGGERED, Kind.ORDER_REDUCED, Kind.ORDER_DISPLAYED, Kind.INDICATION_CHANGED}
    output_kinds |= {Kind.AUCTION_INDICATED, Kind.PUBLIC_TRADE_AMENDED, Kind.ORDER_CAPPED, Kind.ORDER_RESTRICTED}
    output_kinds |= {Kind.POSITION_REPORTED, Kind.POSITION_SETTLED}
    output_kinds |= {Kind.TERMS_SET, Kind.OPEN_INTEREST_COUNTED, Kind.TERMS_CHANGED, Kind.OPEN_INTEREST_CHANGED}
    output_kinds |= {Kind.MARK_CHANGED, Kind.NEWS_DELIVERED, Kind.HALT_EXPLAINED, Kind.INSTRUMENT_MOVED}
    output_kinds |= {Kind.BAND_SET, Kind.BAND_CHANGED, Kind.ORDER_RETREATED}
    output_kinds |= {Kind.TRADE_AMENDED, Kind.FILL_AMENDED, Kind.TRADE_BUSTED, Kind.TRADE_CORRECTED}
    assert output_kinds - {decode_record(payload).kind for payload in payloads} == set()  # new inputs may cover more


def test_every_output_can_be_shown_as_text() -> None:
    payloads = {payload for name in CASES for event, *_, payload in load(name)["events"] if event != "snapshot"}
    assert all(payload_text(payload).isprintable() for payload in payloads)


def test_golden_files_cover_a_lasting_snapshot_part() -> None:
    assert any(lasting for event, _, (_, lasting), _ in load("matcher-full-page")["events"] if event == "snapshot")


def test_golden_files_stay_small() -> None:
    assert sum(path.stat().st_size for path in DIRECTORY.glob("*.xz")) < 320_000


@pytest.mark.parametrize(("version", "is_allowed"), [("1", False), ("2", False), ("2+0f", False), ("3", True)])
def test_changed_bytes_require_a_higher_version(version: str, is_allowed: bool) -> None:
    change = find_unversioned_change({"version": "2", "events": ()}, {"version": version, "events": (b"new",)})
    assert (change is None) == is_allowed
