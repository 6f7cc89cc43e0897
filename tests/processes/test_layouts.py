"""What each layout survives, and the risks of sharing a process: memory growth and inherited descriptors."""

import os
import signal
from contextlib import suppress
from pathlib import Path

import pytest

from exchange.decoding.trade_window import PAGE
from ordinal import AsyncClient
from tests.kit.configs import set_layout, write_demo
from tests.kit.load.client import LoadClient
from tests.kit.load.config import COMP_IDS, config_with, read_clearing_section
from tests.kit.load.order_program import BUY, DAY, MIDDLE_TICKS, SELL, SYMBOLS, OrderProgram
from tests.kit.program import assert_audit_passes
from tests.kit.running_venue import RunningVenue, read_totals, running_venue
from tests.kit.waiting import DEADLINE_S, wait_for, wait_until
from tests.processes.memory_samples import count_growth, install_probe, measure
from tests.soak import soak_after, soak_except

pytestmark = pytest.mark.long

LOST_REPLICAS = (("standard", "a"), ("standard", "b"), ("low-latency", "b"), ("parallel", "a"), ("parallel", "b"))
ROUNDS = 4 * PAGE
"""Each has four requests and a trade. Enough to fill the caches of one instrument, and whole pages of trades."""
MAX_GROWTH, MAX_SAMPLES = ROUNDS // 2, 5
HELD_CHILD = """
import os, pathlib, time

def hold_first_child(_):
    link = pathlib.Path(__file__).with_name("child")
    if not link.is_symlink():
        link.symlink_to(f"/proc/{os.getpid()}")
        time.sleep(600)

os.nice = hold_first_child
"""
"""A `sitecustomize` module that stops the first checkpoint's child just before it encodes."""


@pytest.mark.parametrize(("layout", "tag"), soak_except(LOST_REPLICAS[:1], LOST_REPLICAS))
async def test_venue_trades_and_clears_without_one_replica_of_each_pair(layout: str, tag: str, scratch: Path) -> None:
    no_restart = "\n[limits]\ncrashes_per_minute = 1\n"
    config = write_demo(scratch, append=no_restart, clearing=True, market_data=True, layout=layout)
    with running_venue(scratch / "data", config) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await acme.order("A1", "buy 10 ALFA 9.90")
        await acme.until("|150=0|")
        victims = venue.find_all(f"matcher:sym-1:{tag}", f"transactor:clearing:{tag}")
        venue.kill(*victims)
        wait_for(lambda: [name for name, child in venue.children().items() if child.state != "running"], victims)
        await bolt.order("B1", "sell 10 ALFA 9.90")
        for client in (acme, bolt):
            await client.until("|150=F|")
            client.close()
        wait_for(lambda: read_totals(venue), {"ALFA": 10, "USD": -9_900})
        wait_until(lambda: venue.http("/api/v1/trades?symbol=ALFA")[1], lambda body: '"9.90"' in body)
        assert [venue.pids()[name] for name in victims] == [None, None]
    assert_audit_passes(config, venue.data)


async def test_parallel_venue_trades_without_one_gateway_and_the_matchers_of_another_partition(scratch: Path) -> None:
    no_restart = "\n[limits]\ncrashes_per_minute = 1\n"
    config = write_demo(scratch, append=no_restart, clearing=True, layout="parallel")
    with running_venue(scratch / "data", config) as venue:
        acme = await venue.logged_on("ACME-1", heart_bt_int=300)
        await acme.order("A1", "buy 10 GAMA 9.90")
        await acme.until("|150=0|")
        victims = ["matcher-1-a", "matcher-1-b", await venue.find_gateway_of("ACME-1")]
        venue.kill(*victims)
        wait_for(lambda: [name for name, child in venue.children().items() if child.state != "running"], victims)
        acme.close()
        acme = await venue.logged_on_again(acme)
        drop_copy = await venue.logged_on("ACME-DC", port=venue.drop_copy_port)
        async with AsyncClient(f"http://{venue.host}:{venue.http_port}", "bolt", timeout_s=DEADLINE_S) as bolt:
            await bolt.sell("GAMA", 10, "9.90")
        for client in (acme, drop_copy):
            await client.until("|150=F|")
            client.close()
        wait_for(lambda: read_totals(venue), {"GAMA": 10, "USD": -9_900})
        assert [venue.pids()[name] for name in victims] == [None, None, None]


async def trade_and_cancel(venue: RunningVenue, prefix: str) -> None:
    """Log on, and send orders that leave the books empty."""
    program = OrderProgram(prefix, len(COMP_IDS))
    for number in range(ROUNDS):
        session, symbol = number % len(COMP_IDS), SYMBOLS[0]
        program.add_order(session, symbol, BUY, 1, MIDDLE_TICKS, DAY)
        program.add_order((session + 2) % len(COMP_IDS), symbol, SELL, 1, MIDDLE_TICKS, DAY)
        program.add_cancel(session, program.add_order(session, symbol, BUY, 1, MIDDLE_TICKS - 1, DAY), symbol, BUY, 1)
    client = await LoadClient.connect(venue.host, venue.order_entry_port, COMP_IDS)
    client.load(program, window=20)
    await client.run_window(DEADLINE_S)
    await client.close()


@pytest.mark.parametrize("layout", soak_after(1, ("single", "low-latency", "standard", "parallel")))
@pytest.mark.usefixtures("real_starts")
async def test_no_process_grows_under_load(layout: str, scratch: Path) -> None:
    config = config_with(scratch, checkpoint_records=3_000, remembered_trades=100)
    text = config.read_text().replace("remembered_orders = 20000", "remembered_orders = 100")
    config.write_text(text + read_clearing_section())
    install_probe(scratch)
    with running_venue(scratch / "data", set_layout(config, layout), scratch) as venue:
        matcher = venue.find("matcher:sym-1:a")
        await trade_and_cancel(venue, "a")
        before = measure(venue)
        await trade_and_cancel(venue, "b")
        samples = [measure(venue)]
        while len(samples) < MAX_SAMPLES and any(count_growth(name, before, samples) >= MAX_GROWTH for name in before):
            samples.append(measure(venue))  # the minimum excludes work in progress
    assert before[matcher]["collects"] == (layout == "single")
    for name, usage in before.items():
        assert samples[-1][name]["leaked"] == usage["leaked"], name
        assert count_growth(name, before, samples) < MAX_GROWTH, name
        assert min(sample[name]["descriptors"] for sample in samples) - usage["descriptors"] < len(COMP_IDS), name


def list_open_files(process: Path) -> list[str]:
    """Return the kind or file name of each descriptor in a `/proc/PID`, except the standard streams."""
    targets = (it.readlink() for it in (process / "fd").iterdir() if int(it.name) > 2 and it.is_symlink())
    return [target.name.partition(":")[0] for target in targets]


@pytest.mark.usefixtures("real_starts")
async def test_checkpoint_child_keeps_no_socket_and_no_lock(scratch: Path) -> None:
    config = write_demo(scratch, append="\n[limits]\ncheckpoint_records = 500\n", clearing=True, layout="single")
    (scratch / "sitecustomize.py").write_text(HELD_CHILD)
    child = scratch / "child"
    with running_venue(scratch / "data", config, scratch) as venue:
        name, acme = venue.find("sequencer"), await venue.logged_on("ACME-1")
        await acme.send(b"".join(acme.order_frame(f"A{number}", "buy 1 ALFA 9.90") for number in range(500)))
        wait_until(child.exists)
        try:
            assert {"socket", "lock"} <= set(list_open_files(Path(f"/proc/{venue.pids()[name]}")))
            assert list_open_files(child) == ["pipe"]
            venue.kill(name)
            await acme.until_closed()
            await venue.wait_until_open()
            (await venue.logged_on("BOLT-1")).close()
            assert venue.children()[name].deaths == 1
        finally:
            with suppress(ProcessLookupError):  # the supervisor kills the children of a process that has died
                os.kill(int(child.readlink().name), signal.SIGKILL)
