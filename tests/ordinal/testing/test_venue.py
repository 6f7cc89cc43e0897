"""The temporary venue, as a context manager and through the pytest plugin."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from ordinal.errors import ConfigError
from ordinal.supervisor.node import lock_data_dir
from ordinal.testing.faults import DelayReports, Disconnect, RejectOrder, SkipReport
from ordinal.testing.venue import TemporaryVenue
from tests.kit.fix_client import FixClient, numbers, values
from tests.kit.quickfix_binding import needs_quickfix
from tests.ordinal.sandbox.sandboxes import Trader
from tests.tidy.sources import ROOT


async def log_on(port: int, comp_id: str, number: int = 1) -> FixClient:
    client = await FixClient.connect(port, comp_id, number)
    await client.log_on("98=0|108=300|554=secret|")
    await client.until("35=A|")
    return client


@pytest.mark.long
async def test_faults_affect_one_session_and_agree_with_the_drop_copy_and_the_audit() -> None:
    with TemporaryVenue() as venue:
        book = json.loads(venue.run_command("book", "BTC/USD", "--json"))
        assert [[(level["quantity"], level["price"]) for level in book[side]] for side in ("bids", "asks")] == [
            [("1.0000", "59990.00"), ("2.0000", "59980.00")],
            [("1.0000", "60010.00"), ("2.0000", "60020.00")],
        ]
        acme, drop_copy = await log_on(venue.order_entry_port, "ACME-1"), await log_on(venue.drop_copy_port, "ACME-DC")
        await log_on(venue.market_data_port, "ACME-MD")
        venue.inject("ACME-1", RejectOrder(2), SkipReport(1), Disconnect(3), DelayReports(0.05))
        for cl_ord_id in "ABC":
            await acme.order(cl_ord_id, "buy 1 BTC/USD 60000")
        received = await acme.until_closed()
        assert (numbers(received), values(received, 11), values(received, 103)) == ([3], ["B"], ["11"])
        assert venue.list_pending_faults("ACME-1") == []

        acme = await log_on(venue.order_entry_port, "ACME-1", acme.number)
        await acme.send(acme.frame("2", "7=2|16=4|"))
        assert values(await acme.until("|11=C|"), 150) == ["0", "8", "0"]
        venue.enter_orders("sell 1 BTC/USD 60000")
        copies = await drop_copy.until("|150=F|")
        assert list(zip(values(copies, 11), values(copies, 150), strict=True)) == [
            ("A", "0"), ("B", "8"), ("C", "0"), ("A", "F"),
        ]  # fmt: skip
        assert "no difference" in venue.run_command("audit")

        with pytest.raises(ValueError, match=r"^sell 1 BTC/USD 0\.001: PRICE_OFF_TICK"):
            venue.enter_orders("sell 1 BTC/USD 70000", "sell 1 BTC/USD 0.001")
        with pytest.raises(ValueError, match=r"^nth: 0 is not allowed"):
            venue.inject("ACME-1", SkipReport(0))
    assert not venue.directory.exists()
    await acme.until_closed()


@pytest.mark.long
async def test_rules_steps_and_assertions_on_what_the_client_sent() -> None:
    with TemporaryVenue(rules=[{"symbol": "VOD LN", "steps": ["accept"]}]) as venue:
        client = Trader(await log_on(venue.order_entry_port, "OMS"), "VOD LN")
        for cl_ord_id in "AB":
            await client.order(cl_ord_id, "38=100|40=2|44=72.5|453=2|448=P|448=Q")
        first, second = (venue.wait_for_message("NewOrderSingle", {"Symbol": "VOD LN", 38: 100}) for _ in range(2))
        assert (first["ClOrdID"], second[11], first.fields[-5:-3]) == ("A", "B", [(448, "P"), (448, "Q")])
        assert venue.run_step("B", "fill", quantity=40, price="72.25")["filled_quantity"] == "40"
        assert (await client.read(3, 11, 32, 31))[2] == "B 40 72.25"
        with pytest.raises(AssertionError, match=r"(?s)^no message F with \{\} within 0 s; .* ClOrdID\(11\)=B "):
            venue.wait_for_message("F", timeout_s=0)

        await client.fix.order("C", "buy 1 BTC/USD 60010")  # no rule matches, so it meets the preset book
        assert await client.read(2, 150, 31) == ["0 -", "F 60010.00"]
        await client.say("35=Q|37=1|17=1|127=D|55=A|54=1|15=EUR")
        assert venue.wait_for_message("DontKnowTrade", {"Currency": "EUR"})["DKReason"] == "D"
        with pytest.raises(ValueError, match="no field named 'Curency'"):
            venue.list_received("Q", {"Curency": "EUR"})
        venue.assert_no_protocol_errors()
        await client.order("D", "38=many|40=1")
        await client.read(1)
        with pytest.raises(AssertionError, match=r"Reject\(3\)"):
            venue.assert_no_protocol_errors()

        venue.reset()
        assert (venue.list_received(), venue.list_open_orders()) == ([], [])


@pytest.mark.long
def test_venue_is_stopped_if_its_book_is_rejected(tmp_path: Path) -> None:
    instruments = [{"symbol": "ALFA", "tick": "0.01", "lot": "1", "largest_order": 10}]
    venue = TemporaryVenue(instruments=instruments, book=["buy 11 ALFA 1"], directory=tmp_path)
    with pytest.raises(ValueError, match=r"^buy 11 ALFA 1: QUANTITY_TOO_LARGE"), venue:
        pass
    with lock_data_dir(tmp_path / "data" / "sandbox"):  # a running venue holds this lock
        pass


@pytest.mark.long
def test_invalid_table_is_reported_by_key() -> None:
    venue = TemporaryVenue(sessions=[{"comp_id": "A"}])
    with pytest.raises(ConfigError, match=r"session\[A\]\.participant: missing"), venue:
        pass
    assert not venue.directory.exists()


def test_plugin_loads_no_other_module_of_the_venue() -> None:
    program = "import sys, ordinal.pytest_plugin; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout.split()
    assert sorted(name for name in loaded if name.startswith("ordinal")) == ["ordinal", "ordinal.pytest_plugin"]


@pytest.mark.long
@needs_quickfix
def test_quickfix_example_passes_in_another_project(tmp_path: Path) -> None:
    shutil.copy(ROOT / "examples" / "test_quickfix_member.py", tmp_path)
    command = [sys.executable, "-m", "pytest", "-q", "--strict-markers", f"--basetemp={tmp_path / 'runs'}"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=600, check=False)
    assert (done.returncode, "3 passed" in done.stdout) == (0, True), done.stdout + done.stderr


@pytest.mark.long
def test_market_maker_example_passes_in_another_project(tmp_path: Path) -> None:
    for name in ("market_maker.py", "test_market_maker.py"):
        shutil.copy(ROOT / "examples" / name, tmp_path)
    command = [sys.executable, "-m", "pytest", "-q", "--strict-markers", f"--basetemp={tmp_path / 'runs'}"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=600, check=False)
    assert (done.returncode, "4 passed" in done.stdout) == (0, True), done.stdout + done.stderr
