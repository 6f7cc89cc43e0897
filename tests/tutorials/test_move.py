"""Follows docs/venue/move.md from a running venue to three nodes with TLS. Loopback addresses stand for the hosts."""

import os
import shlex
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from ordinal.supervisor.nats_server import find_server
from tests.kit.guide import Guide, Terminal
from tests.kit.macos import needs_linux
from tests.kit.ports import CLUSTER_PORT_OFFSETS, free_port_base
from tests.kit.waiting import wait_until

pytestmark = [pytest.mark.long, needs_linux]

GUIDE = Guide("docs/venue/move.md")
SECTION = "From one host to three nodes"
(ADDED_KEYS,) = (text.replace("10.0.0.", "127.0.0.") for text in GUIDE.take(SECTION, "toml"))
CERTIFICATES, SERVER, PREPARE, MOVE, NODE, CHECK = (it.replace("10.0.0.", "127.0.0.") for it in GUIDE.take(SECTION))


def test_every_command_of_the_guide_is_followed() -> None:
    assert GUIDE.list_untested() == []


def start(stack: ExitStack, terminal: Terminal, node: str, commands: str) -> None:
    """Run commands on a node's host. The last one keeps running."""
    *first, last = commands.replace("n1", node).replace("/var/lib/ordinal", "data").splitlines()
    terminal.run("\n".join((f"cd {node}", *first)))
    directory = terminal.directory / node
    log = stack.enter_context((directory / "output.log").open("a"))
    process = subprocess.Popen(shlex.split(last), cwd=directory, env=terminal.environment, stdout=log, stderr=log)
    stack.callback(process.wait)
    stack.callback(process.terminate)


def test_a_venue_from_init_moves_to_three_nodes(tmp_path: Path) -> None:
    terminal, config = Terminal(tmp_path), tmp_path / "venue.toml"
    terminal.port_base = free_port_base(CLUSTER_PORT_OFFSETS)
    terminal.environment["PATH"] += f"{os.pathsep}{Path(find_server().path).parent}"
    terminal.run("ordinal init")
    terminal.save(config.name, config.read_text())
    venue_keys, _, tables = ADDED_KEYS.partition("\n\n")
    (tmp_path / "cluster.toml").write_text(f"{config.read_text().replace('[venue]', venue_keys)}\n{tables}")
    deposit = "ordinal ledger {} deposit ACME 5 USD --ref wire-1"
    with ExitStack() as stack:
        with terminal.keep_running("ordinal run venue.toml"):
            terminal.run(deposit.format("venue.toml"))
            terminal.run(CERTIFICATES)
            for node in ("n1", "n2", "n3"):
                start(stack, terminal, node, SERVER)
            # The servers may not be listening yet.
            wait_until(lambda: terminal.run(f"{PREPARE.strip()} 2>&1 || true"), lambda it: "the venue can move" in it)
        assert "its old log is retired" in terminal.run(MOVE)
        for node in ("n1", "n2", "n3"):
            start(stack, terminal, node, NODE)
        # Each attempt takes CPU time from the starting nodes.
        wait_until(lambda: terminal.run("ordinal status cluster.toml >/dev/null 2>&1 && echo ok || true"), interval_s=2)
        assert "audit: no difference" in terminal.run(CHECK)
        terminal.run(deposit.format("cluster.toml"))
        assert "10000005.00" in terminal.run("ordinal ledger cluster.toml balance ACME").replace(",", "")
