"""A venue with two sequencers behaves as one venue, for members and for every tool."""

import json
from pathlib import Path

import pytest

from ordinal.config.loader import load_venue
from tests.kit.configs import SEQUENCER_2, SPREAD, write_demo
from tests.kit.fix_client import summarize_reports, trade_once
from tests.kit.operations import admin, run_admin
from tests.kit.ports import PORT_OFFSETS, free_port_base
from tests.kit.program import ordinal
from tests.kit.running_venue import running_venue
from tests.ordinal.config.errors import config_errors


@pytest.mark.long
async def test_trading_and_tools_work_across_two_sequencers(tmp_path: Path) -> None:
    config = write_demo(tmp_path, *SPREAD, append=SEQUENCER_2)
    data = tmp_path / "data"
    with running_venue(data, config) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        for number, symbol in enumerate(["ALFA", "GAMA"] * 3):
            await trade_once(acme, bolt, number, symbol)
        venue.wait_until_healthy()
        venue.kill("sequencer-2")
        for number, symbol in enumerate(["GAMA", "ALFA"] * 3, 10):
            await trade_once(bolt, acme, number, symbol)
        await acme.order("A1", "buy 7 GAMA 1.05")
        assert summarize_reports(await acme.frames(1)) == [("0", "")]
        assert admin(venue, "instrument", "halt", "GAMA") == (0, "GAMA halted: sym-2 position N\n")
        status = venue.report("status")
        assert {entry["name"]: entry["epoch"] for entry in status["partitions"]} == {
            "sym-1": 1, "user-2": 1, "command": 1, "state": 1, "session": 1, "sym-2": 2, "user-1": 2,
        }  # fmt: skip
        tail = venue.run("tail", "sym-2", "--stream", "orders/ACME/ACME-1", "--last", "1")
        assert "cl_ord_id=A1" in tail.stdout
        for member in (acme, bolt):
            await member.log_off()
        running = venue.run("audit")
        assert (running.returncode, running.stderr) == (0, "")
        venue.wait_until_healthy()  # the auditor has found no difference
        venue.stop()
    audit = venue.run("audit")
    assert audit.returncode == 0, audit.stdout + audit.stderr
    assert {"sym-1 tape", "sym-2 tape", "user-1 sym-1/ACME", "user-1 sym-2/ACME", "user-2 sym-2/BOLT"} <= {
        line.split(":")[0] for line in audit.stdout.splitlines()
    }
    book = venue.run("book", "GAMA", "--json")
    assert json.loads(book.stdout)["bids"] == [{"price": "1.05", "quantity": "7", "orders": 1}]
    order_id = json.loads(tail_of(config, data, "sym-1", "tape"))["payload"]["taker"]["order_position"]
    trace = venue.run("trace", f"sym-1-{order_id}", "--json")
    kinds = [(line["partition"], line["kind"]) for line in map(json.loads, trace.stdout.splitlines())]
    assert kinds == [
        ("sym-1", "new_order"), ("sym-1", "order_accepted"), ("sym-1", "trade"), ("user-1", "order_accepted"),
        ("user-1", "fill"),
    ]  # fmt: skip


def tail_of(config: Path, data: Path, partition: str, stream: str) -> str:
    return ordinal(
        "tail", str(config), partition, "--stream", stream, "--last", "1", "--data", str(data), "--json"
    ).stdout


@pytest.mark.long
def test_partition_cannot_move_to_another_sequencer(tmp_path: Path) -> None:
    with running_venue(tmp_path / "data", write_demo(tmp_path)):
        pass
    moved = write_demo(tmp_path, *SPREAD, append=SEQUENCER_2)
    port_base = str(free_port_base(PORT_OFFSETS))
    done = ordinal("run", str(moved), "--data", str(tmp_path / "data"), "--port-base", port_base)
    assert (done.returncode, done.stderr.splitlines()[-1]) == (
        1,
        "sequencer: failed before the venue was open: log cannot be used: "
        "partition.sym-2.home: changed to sequencer-2; allowed: sequencer, which holds its log; "
        "partition.user-1.home: changed to sequencer-2; allowed: sequencer, which holds its log",
    )


@pytest.mark.long
def test_loss_of_only_one_log_cannot_be_accepted(tmp_path: Path) -> None:
    config, data = write_demo(tmp_path, *SPREAD, append=SEQUENCER_2), tmp_path / "data"
    with running_venue(data, config) as venue:
        pass
    lost, left = data / "sequencers" / "sequencer-2" / "log", data / "log"
    lost.rename(tmp_path / "lost")
    port_base = str(free_port_base(PORT_OFFSETS))
    rejected = ordinal("run", str(config), "--data", str(data), "--port-base", port_base)
    accept = f"restore the log, or accept the loss: ordinal admin {config} accept-loss --why TEXT --data {data}"
    assert (rejected.returncode, rejected.stderr.splitlines()[-1].endswith(accept)) == (1, True)
    command = ("accept-loss", "--why", "it burnt")
    alone = run_admin(venue, *command)
    assert (alone.returncode, alone.stderr) == (
        2, f"{lost}: lost, but {left} has records derived from it; restore a backup, or move every log away\n",
    )  # fmt: skip
    left.rename(tmp_path / "left")
    assert run_admin(venue, *command).returncode == 0
    with running_venue(data, config) as venue:
        assert run_admin(venue, "leave-safe-mode").stdout.startswith("safe mode left; ")
        venue.wait_until_healthy()


@pytest.mark.parametrize("replicates", ["", 'replicates = "sequencer-2"\n'])
def test_every_sequencer_needs_enough_committers(tmp_path: Path, replicates: str) -> None:
    two = ("settle_level = 1 ", "settle_level = 2 ")
    committers = [f'[process.committer-{number}]\nruns = ["committer"]\ndirectory = "{number}"\n' for number in (2, 3)]
    assert config_errors(tmp_path, two, *SPREAD, append=SEQUENCER_2 + committers[0] + replicates) == [
        "venue.toml: durability.settle_level: 2 is not allowed; allowed: 1 to the number of committers, 1",
    ]
    both = write_demo(tmp_path, two, *SPREAD, append=SEQUENCER_2 + "".join(committers) + 'replicates = "sequencer-2"\n')
    assert load_venue(both).settle_level == 2


def test_several_sequencers_require_history_keep(tmp_path: Path) -> None:
    archive = ("settle_level = 1 ", 'history = "archive"\nsettle_level = 1 ')
    assert config_errors(tmp_path, archive, *SPREAD, append=SEQUENCER_2) == [
        'venue.toml: durability.history: "archive" is not allowed with several sequencers; allowed: "keep"',
    ]


def test_a_sequencer_without_a_partition_is_rejected(tmp_path: Path) -> None:
    assert config_errors(tmp_path, append=SEQUENCER_2) == [
        "venue.toml: process.sequencer-2: hosts no partition; make it the home of at least one"
    ]
