"""A restart adds partitions and processes, and `ordinal apply` publishes only reference data."""

from itertools import pairwise
from pathlib import Path

import pytest

from gateway.sessions.credentials import hashed_password
from ordinal.config.loader import load_venue
from tests.kit.configs import CLEARING_DEMO, SYM_3, write_demo
from tests.kit.fix_client import trade_once
from tests.kit.operations import add_credentials, apply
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


def test_documented_example_is_valid(tmp_path: Path) -> None:
    page = (Path(__file__).parents[3] / "docs" / "venue" / "reference-data.md").read_text()
    example = page.partition("## Add a partition")[2].partition("```toml")[2].partition("```")[0]
    config = write_demo(tmp_path, append=example, clearing=True, market_data=True, layout="standard")
    venue, demo = load_venue(config), load_venue(CLEARING_DEMO)
    assert venue.partitions.keys() - demo.partitions.keys() == {"sym-3", "user-3"}
    assert venue.processes.keys() == demo.processes.keys()


@pytest.mark.long
async def test_restart_adds_partitions_a_member_and_a_gateway(tmp_path: Path) -> None:
    config = write_demo(tmp_path, append=AUDITOR + "[limits]\nstall_timeout_ms = 120_000\n")
    with running_venue(tmp_path / "data", config) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        await trade_once(acme, bolt, 0, "ALFA")
        extend_config(config)
        status, output = apply(venue)
        assert (status, output.splitlines()[0]) == (
            2,
            f"{config}: partition, process, projection: changed, but applied only by a restart",
        )
        for member in (acme, bolt):
            await member.log_off()
    with running_venue(tmp_path / "data", config) as venue:
        acme, bolt = await venue.logged_on("ACME-1"), await venue.logged_on("BOLT-1")
        dune = await venue.logged_on("DUNE-1", "secret")
        await trade_once(acme, dune, 1001, "HOTL")
        await trade_once(dune, bolt, 1002, "HOTL")
        await trade_once(bolt, dune, 1003, "ALFA")
        crux = await venue.logged_on("CRUX-1", port=venue.port_base + 3)
        await trade_once(crux, dune, 1004, "HOTL")
        assert apply(venue) == (0, "nothing to change: the venue already matches\n")
        venue.wait_until_healthy()
        names = {check["name"] for check in venue.health()["checks"]}
        assert names >= {"sym-3", "user-3", "matcher:sym-3:a", "partitioner:sym-3:b", "clock:sym-3:a", "gateway-2"}
        for member in (acme, bolt, dune, crux):
            await member.log_off()
    audit = venue.run("audit")
    assert audit.returncode == 0, audit.stdout + audit.stderr
    assert "user-3 sym-3/DUNE: " in audit.stdout
    assert "sym-3 projection/sym-3/hotl: 3 records match the replay of sym-3\n" in audit.stdout


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> RunningVenue:  # type: ignore[misc]
    directory = tmp_path_factory.mktemp("growth")
    with running_venue(directory / "data", write_demo(directory)) as venue:
        yield venue


@pytest.mark.long
def test_apply_sets_and_clears_the_reset_schedule(running: RunningVenue) -> None:
    for old, schedule in pairwise(("", "sunday 17:00 America/New_York", "")):
        write_demo(running.config.parent, ("[venue]", f'[venue]\nsession_reset = "{schedule}"'))
        expected = f'venue.session_reset: "{old}" -> "{schedule}"\npublished: sym-1 position N, sym-2 position N\n'
        assert apply(running) == (0, expected)
    assert apply(running) == (0, "nothing to change: the venue already matches\n")


@pytest.mark.long
@pytest.mark.parametrize(
    ("replacement", "line"),
    [
        (('comp_id = "ACME-2"\nparticipant = "ACME"', 'comp_id = "ACME-2"\nparticipant = "BOLT"'),
         'session[ACME-2].participant: changed to "BOLT"; must keep the published value "ACME", '
         "or remove the session first and then add it again"),
        (('name = "BOLT"\nuser_partition = "user-2"', 'name = "BOLT"\nuser_partition = "user-1"'),
         'participant[BOLT].user_partition: changed to "user-1"; must keep the published value "user-2"'),
    ],
)  # fmt: skip
def test_unsupported_change_is_rejected(running: RunningVenue, replacement: tuple[str, str], line: str) -> None:
    config = write_demo(running.config.parent, replacement)
    code, output = apply(running)
    assert (code, output.splitlines()[0]) == (2, f"{config}: {line}")
