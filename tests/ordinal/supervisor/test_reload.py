"""`ordinal admin reload` extends a running venue without disturbing trading."""

import asyncio
from itertools import pairwise
from pathlib import Path

import pytest

from ordinal.config.loader import load_venue
from ordinal.config.process_plan import plan_processes
from ordinal.errors import UnreachableError
from ordinal.exchange.telemetry.status import Health, MonitorStatus
from ordinal.exchange.telemetry.status_socket import serve_status
from ordinal.gateway.sessions.credentials import hashed_password
from ordinal.supervisor.node import write_process_config
from ordinal.supervisor.reload import reload
from tests.kit.configs import CLEARING_DEMO, SYM_3, write_demo
from tests.kit.fix_client import trade_once, values
from tests.kit.operations import add_credentials, admin
from tests.kit.running_venue import RunningVenue, running_venue

AUDITOR = """
[process.auditor]
runs = ["auditor:sym-1", "auditor:user-2"]
"""
GATEWAY_2 = """
[process.gateway-2]
runs = ["gateway"]
order_entry_port = 9003
"""
USER_3 = """
[partition.user-3]
home = "sequencer"

[[participant]]
name = "DUNE"
user_partition = "user-3"

[[session]]
comp_id = "DUNE-1"
participant = "DUNE"
purpose = "order_entry"
home_partition = "sym-3"
"""


def extend_config(config: Path) -> None:
    """Add a symbol partition (new matcher processes, existing partitioners), a user partition, a member, a gateway."""
    text = config.read_text()
    for tag in "ab":
        text = text.replace(f'"partitioner:sym-2:{tag}"', f'"partitioner:sym-2:{tag}", "partitioner:sym-3:{tag}"')
    config.write_text(text + SYM_3 + USER_3 + GATEWAY_2)
    add_credentials(config.parent, f'DUNE-1 = "{hashed_password("secret")}"\n')


def test_documented_reload_example_is_valid(tmp_path: Path) -> None:
    page = (Path(__file__).parents[3] / "docs" / "operators" / "reference-data.md").read_text()
    example = page.partition("## Extending a running venue")[2].partition("```toml")[2].partition("```")[0]
    config = write_demo(tmp_path, append=example, clearing=True, market_data=True)
    credentials, password = tmp_path / "demo.credentials.toml", f'DUNE-1 = "{hashed_password("secret")}"\n'
    credentials.write_text(credentials.read_text().replace("[passwords]\n", f"[passwords]\n{password}"))
    added_processes = load_venue(config).processes.keys() - load_venue(CLEARING_DEMO).processes.keys()
    assert added_processes == {"market-3a", "market-3b", "gateway-2"}


async def test_reload_adds_partitions_a_member_and_a_gateway_during_trading(tmp_path: Path) -> None:
    # On a busy machine, restarting the partitioners can take long enough to count as a stall.
    config = write_demo(tmp_path, append=AUDITOR + "[limits]\nstall_timeout_ms = 120_000\n")
    with running_venue(tmp_path / "data", config) as venue:
        before = {name: pid for name, pid in venue.pids().items() if name != "auditor"}
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await trade_once(acme, bolt, 0, "ALFA")
        extend_config(config)
        reloading = asyncio.create_task(asyncio.to_thread(admin, venue, "reload", "--why", "new market"))
        trades = 0
        while not reloading.done():
            trades += 1
            await trade_once(acme, bolt, trades, "ALFA")
        code, output = await reloading
        assert (code, output.splitlines()) == (0, [
            "partition.sym-3, partition.user-3, projection.hotl, process.matcher-3a, process.matcher-3b, "
            "process.projector, process.gateway-2, process.partitioner-a.runs, "
            "process.partitioner-b.runs added",
            "instrument[HOTL], participant[DUNE], session[DUNE-1] added",
            "published: " + ", ".join(
                f"{partition} position N" for partition in ["sym-1", "sym-2"] + ["sym-3"] * 12
            ),
        ])  # fmt: skip
        assert trades > 1
        assert {name: pid for name, pid in venue.pids().items() if name in before} == before
        assert venue.pids().keys() - before.keys() == {"auditor", "matcher-3a", "matcher-3b", "projector", "gateway-2"}
        dune = await venue.logged_on("DUNE-1", "secret")
        await trade_once(acme, dune, 1001, "HOTL")
        await trade_once(dune, bolt, 1002, "HOTL")
        await trade_once(bolt, dune, 1003, "ALFA")
        crux = await venue.logged_on("CRUX-1", port=venue.port_base + 3)
        await trade_once(crux, dune, 1004, "HOTL")
        assert admin(venue, "reload") == (0, "nothing to change: the venue already matches the config\n")
        venue.wait_until_healthy()
        names = {check["name"] for check in venue.health()["checks"]}
        assert names >= {"sym-3", "user-3", "matcher:sym-3:a", "partitioner:sym-3:b", "clock:sym-3:a", "gateway-2"}
        for member in (acme, bolt, dune, crux):
            await member.log_off()
        venue.stop()
    with running_venue(tmp_path / "data", config) as venue:
        dune = await venue.logged_on("DUNE-1", "secret")
        await dune.order("D1", "buy 5 HOTL 1.05")
        assert values(await dune.frames(1), 150) == ["0"]
        dune.close()
        venue.stop()
    audit = venue.run("audit")
    assert audit.returncode == 0, audit.stdout + audit.stderr
    assert "user-3 sym-3/DUNE: " in audit.stdout
    assert "sym-3 projection/sym-3/hotl: 3 records match the replay of sym-3\n" in audit.stdout


async def test_interrupted_reload_can_be_repeated(tmp_path: Path) -> None:
    config = write_demo(tmp_path)
    with running_venue(tmp_path / "data", config) as venue:
        extend_config(config)
        plan = plan_processes(load_venue(config, venue.port_base), venue.data)
        write_process_config(plan["sequencer"])  # only the sequencer knows the new partitions
        code, output = admin(venue, "reload")
        assert (code, "participant[DUNE]" in output) == (0, True)
        dune = await venue.logged_on("DUNE-1", "secret")
        bolt = await venue.logged_on("BOLT-1")
        await trade_once(dune, bolt, 1, "HOTL")
        for member in (dune, bolt):
            await member.log_off()


async def test_reload_requires_a_running_gateway(tmp_path: Path) -> None:
    config = write_demo(tmp_path)
    monitor = plan_processes(load_venue(config), tmp_path)["monitor"]
    write_process_config(monitor)
    server = await serve_status(monitor.status_path, "monitor", lambda: MonitorStatus(Health("ok", ()), ready=True))
    with pytest.raises(UnreachableError) as rejected:
        await reload(config, tmp_path, "jane", "")
    server.close()
    assert str(rejected.value) == f"{tmp_path}: no gateway is running; nothing was published"


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> RunningVenue:  # type: ignore[misc]
    directory = tmp_path_factory.mktemp("growth")
    with running_venue(directory / "data", write_demo(directory)) as venue:
        yield venue


def test_reload_sets_and_clears_the_reset_schedule(running: RunningVenue) -> None:
    for old, schedule in pairwise(("", "sunday 17:00 America/New_York", "")):
        write_demo(running.config.parent, ("[venue]", f'[venue]\nsession_reset = "{schedule}"'))
        expected = f'venue.session_reset: "{old}" -> "{schedule}"\npublished: sym-1 position N, sym-2 position N\n'
        assert admin(running, "reload") == (0, expected)
    assert admin(running, "reload") == (0, "nothing to change: the venue already matches the config\n")


@pytest.mark.parametrize(
    ("replacements", "append", "line"),
    [
        ([("order_entry_port = 9001", "order_entry_port = 9005")], "",
         "process.gateway-1.order_entry_port: changed to {9005}; while the venue is running it must stay {9001}"),
        ([], "[limits]\nmessages_per_s = 5\n",
         "limits.messages_per_s: changed to 5; while the venue is running it must stay 5000"),
        ([], '[process.committer-2]\nruns = ["committer"]\ndirectory = "elsewhere"\n',
         "process.committer-2: cannot be added by a reload; restart the venue to add it"),
        ([('"clock:sym-1:a", ', "")], "",
         'process.clock-a.runs: changed to ["clock:sym-2:a"]; while the venue is running it must stay '
         '["clock:sym-1:a", "clock:sym-2:a"]'),
        ([('runs = ["monitor"]\nhttp_port = 9080', 'runs = ["gateway"]\norder_entry_port = 9001')], "",
         'process.monitor.runs: changed to ["gateway"]; while the venue is running it must stay ["monitor"]'),
        ([('comp_id = "ACME-2"\nparticipant = "ACME"', 'comp_id = "ACME-2"\nparticipant = "BOLT"')], "",
         'session[ACME-2].participant: changed to "BOLT"; must keep the published value "ACME", '
         "or remove the session first and then add it again"),
        ([('name = "BOLT"\nuser_partition = "user-2"', 'name = "BOLT"\nuser_partition = "user-1"')], "",
         'participant[BOLT].user_partition: changed to "user-1"; must keep the published value "user-2"'),
    ],
)  # fmt: skip
def test_unsupported_change_is_rejected_before_anything_is_applied(
    running: RunningVenue, replacements: list[tuple[str, str]], append: str, line: str
) -> None:
    config = running.config
    before = {path: path.read_bytes() for path in (running.data / "run").glob("*.json")}
    write_demo(config.parent, *replacements, append=append + SYM_3.split("\n[process")[0].replace("sym-3", "user-3"))
    ports = {f"{{{port}}}": str(port - 9000 + running.port_base) for port in (9001, 9005)}
    for name, port in ports.items():
        line = line.replace(name, port)
    code, output = admin(running, "reload")
    assert (code, output.splitlines()[0]) == (2, f"{config}: {line}")
    assert {path: path.read_bytes() for path in (running.data / "run").glob("*.json")} == before
