"""Edits of the venue's files, at a start and with `ordinal apply`. Only a sequencer runs."""

import asyncio
import re
import shutil
from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from structlog.testing import capture_logs

from exchange.records.trading.entities import Participant, Session, Token
from exchange.reference.venue_state import VenueState
from ordinal.admin import operator_peer as peers
from ordinal.admin.edits.comparison import Comparison
from ordinal.admin.edits.entries import EXISTS, HASH, Version
from ordinal.admin.service import OperatorService
from ordinal.admin.start import publish_reference_data
from ordinal.cli.app import run_command
from ordinal.client import AdminClient, ApiError
from ordinal.config.deployment import resolve_deployment
from ordinal.config.loader import load_venue
from ordinal.config.process_plan import OPERATOR, access_table, peer_config
from ordinal.http.tokens import hash_token
from ordinal.monitor.unapplied_edits import load_unapplied
from ordinal.supervisor.data_directory import write_deployment
from tests.kit.configs import PASSWORD_HASH
from tests.kit.local_streams import address, sequencer
from tests.kit.operations import edit_config

ACME = 'name = "ACME"\n'
BOLT_1 = '[[session]]\ncomp_id = "BOLT-1"\nparticipant = "BOLT"\n'
REQUIRED = "require_credit_check = true"
OTHER_HASH = PASSWORD_HASH[:-4] + "AAAA"
CONFIG = f"""\
[venue]
{REQUIRED}

[[asset]]
name = "USD"
scale = 2

[instrument_defaults]
price_protection = "5%"

[[instrument]]
symbol = "BTC/USD"
tick = "0.01"
lot = "1"
largest_order = 100

[[participant]]
{ACME}credit_lines = {{ USD = 50 }}

[[participant]]
name = "BOLT"

{BOLT_1}
[[session]]
comp_id = "ACME-DC"
participant = "ACME"
purpose = "drop_copy"
"""
OPS = f'[tokens.ops]\nrole = "administrator"\nsha256 = "{hash_token("ops")}"\n'
BOLT_HASH = f'BOLT-1 = "{PASSWORD_HASH}"\n'
CREDENTIALS = f'{OPS}[passwords]\n{BOLT_HASH}ACME-DC = "{PASSWORD_HASH}"\n'


class Node:
    """Files and a data directory. All nodes of a test share one log."""

    def __init__(self, directory: Path, capsys: pytest.CaptureFixture[str], config: str = CONFIG) -> None:
        directory.mkdir()
        self.config, self.credentials = directory / "venue.toml", directory / "venue.credentials.toml"
        self.data = directory / "data"
        self._capsys = capsys
        self.config.write_text(config)
        self.credentials.touch(0o600)
        self.credentials.write_text(CREDENTIALS)

    def admin(self, who: str = "user:ana") -> AdminClient:
        return AdminClient(partial(self._service.call, who))

    async def start(self) -> bool:
        """Return whether health would be `ok`."""
        venue = load_venue(self.config)
        write_deployment(venue, self.data)
        self._service = OperatorService(resolve_deployment(venue, self.data))
        await publish_reference_data(venue, self.data)
        return await self.is_healthy()

    async def is_healthy(self) -> bool:
        unapplied = load_unapplied(self.data)
        return unapplied is None or not unapplied.explain(await self.state())

    async def apply(self, *options: str, file: Path | None = None) -> tuple[int, list[str]]:
        self._capsys.readouterr()
        code = await asyncio.to_thread(
            run_command, ["apply", str(file or self.config), "--data", str(self.data), *options]
        )
        lines = "".join(self._capsys.readouterr()).replace(f"{file or self.config}: ", "").splitlines()
        return code, [line for line in lines if not re.match(r"published: |\d{4}-", line)]  # or a log event

    async def state(self) -> VenueState:
        return await self._service.read_state()

    async def acme(self) -> Participant:
        return (await self.state()).participants["ACME"].participant

    def forget(self) -> None:
        """Leave the data directory as a restore, a move or release 2.0 does."""
        shutil.rmtree(self.data)


@pytest.fixture
async def new(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Node]:
    node = Node(tmp_path / "n1", capsys)
    venue = load_venue(node.config)
    config = replace(peer_config(venue, tmp_path, OPERATOR), sequencers={"sequencer": address(tmp_path)})
    monkeypatch.setattr(peers, "peer_config", lambda *_: config)
    for name, result in (
        ("cli.admin_target.explain_stop", ""),
        ("admin.entities.entity_routes.wait_for_gateways", None),
        ("admin.entities.taken_names.read_balances", {}),
        ("admin.plans.writer.read_scales", {}),
    ):
        monkeypatch.setattr(f"ordinal.{name}", AsyncMock(return_value=result))
    monkeypatch.setattr("ordinal.cli.admin_target.set_up_logging", lambda *_: None)
    async with sequencer(tmp_path, partitions=tuple(venue.partitions), access=access_table(venue)):
        yield node


@pytest.fixture
async def node(new: Node) -> Node:
    assert await new.start()
    return new


def limit(amount: int) -> tuple[str, str]:
    return ACME, f"{ACME}max_notional = {amount}\n"


def delete(file: Path, text: str) -> None:
    edit_config(file, (text, ""))


async def test_start_applies_edits_and_deletions(node: Node) -> None:
    edit_config(node.config, limit(1000), (BOLT_1, '[[participant]]\nname = "DUNE"\n'))
    delete(node.credentials, OPS)
    assert await node.start()
    state = await node.state()
    assert ((await node.acme()).max_notional, [*state.sessions], [*state.tokens]) == ("1000", ["ACME-DC"], [])
    assert [*state.participants] == ["ACME", "BOLT", "DUNE"]
    assert await node.apply() == (0, ["nothing to change: the venue already matches"])


async def test_apply_removes_what_was_deleted_even_if_an_apply_has_added_it(node: Node) -> None:
    added = BOLT_1.replace("-1", "-2")
    edit_config(node.config, append=added)
    edit_config(node.credentials, append=BOLT_HASH.replace("-1", "-2"))
    assert await node.apply() == (0, ["session[BOLT-2] added"])
    await node.admin().set_session(Session(comp_id="BOLT-3", participant="BOLT"), "secret")
    delete(node.config, added)
    delete(node.credentials, OPS)
    changes = ["session[BOLT-2] removed", "token[ops] revoked"]
    assert await node.apply("--dry-run") == (0, [*changes, "dry run: nothing was changed"])
    assert await node.apply() == (0, changes)
    assert [*(await node.state()).sessions] == ["BOLT-1", "ACME-DC", "BOLT-3"]


@pytest.mark.parametrize(
    ("edit", "refusal", "is_confirmable"),
    [
        (("USD = 50", "USD = 60"), "participant[ACME].credit_lines.USD: this would loosen it", True),
        (('[instrument_defaults]\nprice_protection = "5%"', ""), "instrument_defaults.price_protection: omitted", True),
        (('[[participant]]\nname = "BOLT"', ""), "participant[BOLT]: cannot be removed; put its table back", True),
        ((CONFIG[CONFIG.rindex("[[session]]") :], ""), "session[ACME-DC]: this change ends its drop copies", True),
        ((BOLT_HASH, ""), "passwords.BOLT-1: deleted, but stays valid", True),
        ((BOLT_HASH, f'{BOLT_HASH}BOLT-01 = "{OTHER_HASH}"\n'), "passwords.BOLT-01: names no session", True),
        (("scale = 2", "scale = 4"), "asset[USD].scale: changed to 4; must keep the published value 2, so put", False),
    ],
)
async def test_refused_edit_degrades_health_but_does_not_hold_back_others(
    node: Node, edit: tuple[str, str], refusal: str, is_confirmable: bool
) -> None:
    file = node.config if edit[0] in CONFIG else node.credentials
    edit_config(node.config, ("largest_order = 100", "largest_order = 9"))
    before = file.read_text()
    edit_config(file, edit)
    assert [await node.start(), await node.start()] == [False, False]
    assert (await node.state()).last_settings["BTC/USD"].largest_order == "9"
    code, lines = await node.apply()
    assert (code, lines[0][: len(refusal)], await node.is_healthy()) == (2, refusal, False)
    if not is_confirmable:
        file.write_text(before)
    assert (await node.apply("--confirm"))[0] == 0
    assert [await node.is_healthy(), await node.start()] == [True, True]


@pytest.mark.parametrize(
    "edit",
    [
        ('tick = "0.01"', 'tick = "0.05"'),
        ("USD = 50", "USD = 40"),
        ("largest_order = 100", 'largest_order = 100\ncloses_at = "2020-01-01T00:00:00Z"'),
        ('symbol = "BTC/USD"', 'symbol = "BTC/USD"\nquote = "EUR"'),
        (CONFIG[CONFIG.index("[[instrument]]") : CONFIG.index("[[participant]]")], ""),
    ],
)
async def test_start_cancels_no_order_and_never_fails(node: Node, edit: tuple[str, str]) -> None:
    before = await node.admin().dump_config()
    edit_config(node.config, edit)
    assert (await node.start(), await node.admin().dump_config()) == (False, before)


async def test_start_names_a_limit_that_waits_for_another_edit(node: Node) -> None:
    edit_config(node.config, ('tick = "0.01"', 'tick = "0.05"'), ("largest_order = 100", "largest_order = 2"))
    with capture_logs() as logged:
        await node.start()
    held = [it["held_back"] for it in logged if it["event"] == "edits not applied"]
    assert held == ["instrument[BTC/USD].tick | instrument[BTC/USD].largest_order"]


@pytest.mark.parametrize("forgets", [False, True])
async def test_untouched_files_revert_no_command(node: Node, forgets: bool) -> None:
    admin = node.admin()
    await admin.change_participant("ACME", {"max_notional": "7", "credit_lines": {"USD": "70"}})
    await admin.change_instrument("BTC/USD", {"price_protection": "9%", "largest_order": "500"})
    await admin.change_password("ACME-DC", "new")
    await admin.control_session("BOLT-1", "remove")
    await admin.revoke_token("ops")
    await admin.set_token(Token(name="desk", role="viewer"))
    before = await admin.dump_config()
    if forgets:
        node.forget()
    assert await node.start()
    assert await node.apply("--confirm") == (0, [
        "nothing to change",
        "instrument[BTC/USD] keeps what a command has set: largest_order, price_protection",
        "participant[ACME] keeps what a command has set: credit_lines.USD, max_notional",
        "session[BOLT-1] stays removed",
        "token[ops] stays revoked",
        "passwords.ACME-DC keeps what a command has set: secret",
    ])  # fmt: skip
    assert await admin.dump_config() == before


async def test_edit_keeps_what_a_command_has_set_in_the_same_table(node: Node) -> None:
    await node.admin().change_participant("ACME", {"credit_lines": {"USD": "70"}})
    edit_config(node.config, limit(1000))
    assert await node.start()
    assert await node.acme() == Participant(
        name="ACME", credit_check=True, max_notional="1000", credit_lines={"USD": "70"}
    )
    assert await node.apply("--prune") == (0, ['participant[ACME].credit_lines.USD: "70" -> "50"'])


async def test_edit_back_to_an_earlier_value_is_an_edit(node: Node) -> None:
    edit_config(node.config, ("largest_order = 100", "largest_order = 200"))
    assert (await node.apply("--confirm"))[0] == 0
    node.config.write_text(CONFIG)
    assert await node.start()
    assert (await node.state()).last_settings["BTC/USD"].largest_order == "100"


async def test_copy_of_a_command_does_not_revert_the_next_command(node: Node) -> None:
    await node.admin().change_participant("ACME", {"max_notional": "500"})
    edit_config(node.config, limit(500))
    await node.admin().change_participant("ACME", {"max_notional": "800"})
    assert (await node.start(), (await node.acme()).max_notional) == (False, "800")


async def test_without_a_memory_a_start_applies_only_what_cannot_be_outdated(node: Node) -> None:
    await node.admin().change_instrument("BTC/USD", {"largest_order": "70"})
    node.forget()
    edit_config(node.config, limit(1000), ("largest_order = 100", "largest_order = 50"), (BOLT_1, ""))
    delete(node.credentials, OPS)
    assert [await node.start(), await node.start()] == [False, False]
    state = await node.state()
    assert ((await node.acme()).max_notional, state.tokens, "BOLT-1" in state.sessions) == ("1000", {}, True)
    changes = ['instrument[BTC/USD].largest_order: "70" -> "50"', "session[BOLT-1] removed"]
    assert await node.apply("--confirm") == (0, changes)


async def test_memory_of_another_log_hides_no_edit(node: Node, tmp_path: Path) -> None:
    edit_config(node.config, limit(1000))
    memory = node.data / "run" / "applied-config"
    text = memory.read_text().replace('"name":"ACME"', '"name":"ACME","max_notional":"1000"')
    memory.write_text(re.sub(r'"checksum":\d+', '"checksum":1', text))
    assert (await node.start(), (await node.acme()).max_notional) == (True, "1000")


async def test_other_nodes_revert_neither_an_edit_nor_a_later_command(
    node: Node, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    other = Node(tmp_path / "n2", capsys)
    assert await other.start()
    edit_config(
        node.config, ("largest_order = 100", "largest_order = 200"), limit(500), append=BOLT_1.replace("-1", "-2")
    )
    edit_config(node.credentials, append=BOLT_HASH.replace("-1", "-2"))
    assert (await node.apply("--confirm"))[0] == 0
    await node.admin().change_participant("ACME", {"max_notional": "800"})
    before = await node.admin().dump_config()
    assert await other.start()
    code, lines = await other.apply()
    assert (code, [it.partition(":")[0] for it in lines]) == (
        2,
        ["instrument[BTC/USD].largest_order", "session[BOLT-2]"],
    )
    shutil.copy(node.config, other.config)
    shutil.copy(node.credentials, other.credentials)
    assert (await other.start(), await node.admin().dump_config()) == (True, before)


async def test_apply_on_one_node_restores_the_health_of_all(
    node: Node, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    other = Node(tmp_path / "n2", capsys)
    for each in (node, other):
        edit_config(each.config, ("USD = 50", "USD = 60"))
        assert not await each.start()
    assert (await node.apply("--confirm"))[0] == 0
    assert await other.is_healthy()


@pytest.mark.parametrize("head", ["", "[venue]\n"])
async def test_small_file_removes_nothing(node: Node, tmp_path: Path, head: str) -> None:
    (member := tmp_path / "member.toml").write_text(f'{head}[[participant]]\nname = "DUNE"\n')
    code, lines = await node.apply("--confirm", file=member)
    assert (code, [it for it in lines if "restart" not in it]) == (0, ["participant[DUNE] added"])
    assert await node.apply() == (0, ["nothing to change: the venue already matches"])


async def test_deletion_from_a_copy_needs_confirm(node: Node, tmp_path: Path) -> None:
    (copy := tmp_path / "copy.toml").write_text(CONFIG.replace(BOLT_1, ""))
    assert (await node.apply(file=copy))[1][0].startswith("session[BOLT-1]: missing, but the file may be outdated")
    assert (await node.apply("--confirm", file=copy))[1][0] == "session[BOLT-1] removed"
    assert (await node.start(), [*(await node.state()).sessions], [*(await node.state()).tokens]) == (
        True, ["ACME-DC"], ["ops"],
    )  # fmt: skip


@pytest.mark.parametrize("forgets", [False, True])
async def test_deletion_of_a_member_from_a_copy_is_not_ignored(node: Node, tmp_path: Path, forgets: bool) -> None:
    if forgets:
        (node.data / "run" / "applied-config").unlink()
    (copy := tmp_path / "copy.toml").write_text(
        CONFIG.replace(BOLT_1, "").replace('[[participant]]\nname = "BOLT"', "")
    )
    code, lines = await node.apply(file=copy)
    assert (code, "session[BOLT-1]" in [it.partition(":")[0] for it in lines]) == (2, True)


async def test_copy_revokes_no_token_without_confirm_even_with_prune(node: Node, tmp_path: Path) -> None:
    (copy := tmp_path / "copy.toml").write_text(CONFIG)
    (credentials := tmp_path / "copy.credentials.toml").touch(0o600)
    credentials.write_text(CREDENTIALS.replace(OPS, ""))
    code, lines = await node.apply("--prune", file=copy)
    assert (code, lines[0].partition(":")[0], [*(await node.state()).tokens]) == (2, "token[ops]", ["ops"])


async def test_deleted_token_goes_although_another_node_has_rotated_it(
    node: Node, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    other = Node(tmp_path / "n2", capsys)
    assert await other.start()
    edit_config(node.credentials, (hash_token("ops"), hash_token("rotated")))
    assert (await node.apply())[0] == 0
    delete(other.credentials, OPS)
    assert (await other.start(), (await node.state()).tokens) == (True, {})


@pytest.mark.parametrize("deleted", [BOLT_1, CONFIG[CONFIG.index("[[instrument]]") : CONFIG.index("[[participant]]")]])
async def test_without_a_memory_a_deletion_is_noticed_although_a_command_has_changed_the_entity(
    node: Node, deleted: str
) -> None:
    await node.admin().change_password("BOLT-1", "new")
    await node.admin().change_instrument("BTC/USD", {"largest_order": "70"})
    node.forget()
    delete(node.config, deleted)
    assert not await node.start()


@pytest.mark.parametrize(("has_other_nodes", "doubts"), [(False, []), (True, ["token[ops]"])])
def test_new_node_of_a_cluster_revokes_no_token_that_its_file_lacks(has_other_nodes: bool, doubts: list[str]) -> None:
    settings = {EXISTS: True, HASH: hash_token("ops")}
    comparison = Comparison({}, {}, {"token[ops]": settings}, None, is_start=True, has_other_nodes=has_other_nodes)
    edits = comparison.find_edits({"token[ops]": [Version(1, is_from_files=True, settings=settings)]})
    assert (edits.deleted, [it.key for it in edits.doubts]) == (["token[ops]"], doubts)


async def test_start_does_not_end_an_auction(new: Node) -> None:
    hour = datetime.now(UTC).hour
    edit_config(new.config, (REQUIRED, f'{REQUIRED}\ntime_zone = "Etc/GMT{hour - 12:+d}"'))  # it is about noon there
    days = '["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]'
    schedule = f'[schedule]\nopening_auction = "09:00"\ncontinuous = "15:00"\nclose = "17:00"\nweekdays = {days}\n'
    edit_config(new.config, append=schedule)
    assert await new.start()
    edit_config(new.config, ('"09:00"', '"14:30"'))
    assert not await new.start()
    edit_config(new.config, ('"14:30"', '"10:00"'))
    assert await new.start()


async def test_old_secret_is_refused_and_its_deletion_spares_the_new_one(node: Node) -> None:
    edit_config(node.credentials, (BOLT_HASH, f'BOLT-1 = "{OTHER_HASH}"\n'))
    assert await node.apply() == (0, ["session[BOLT-1].password changed"])
    await node.admin().revoke_token("ops")
    await node.admin().set_token(Token(name="ops", role="administrator"))
    delete(node.credentials, OPS)
    assert (await node.start(), [*(await node.state()).tokens]) == (True, ["ops"])
    node.credentials.write_text(CREDENTIALS.replace("tokens.ops", "tokens.new"))
    code, lines = await node.apply()
    assert (code, [it.partition(";")[0] for it in lines]) == (2, [
        "passwords.BOLT-1: was replaced, and cannot be used again", "token[new].sha256: was revoked or replaced",
    ])  # fmt: skip


@pytest.mark.parametrize("restarts", [False, True])
async def test_deleted_token_goes_at_once_and_its_descendants_need_a_choice(node: Node, restarts: bool) -> None:
    await node.admin("token:ops").set_token(Token(name="thief", role="administrator"))
    delete(node.credentials, OPS)
    if restarts:
        assert (await node.start(), [*(await node.state()).tokens]) == (False, ["thief"])
    code, lines = await node.apply()
    assert (code, [*(await node.state()).tokens]) == (2, ["thief"])
    assert lines[-1].startswith("token[ops]: revoked, but these descend from it: thief: administrator, created by")
    assert ((await node.apply())[0], await node.is_healthy()) == (0, True)


async def test_setting_that_needs_a_restart_fails_an_apply(node: Node) -> None:
    edit_config(node.config, append="[limits]\nmax_open_orders = 5\n")
    assert await node.apply() == (1, [
        "nothing to change: the venue already matches", "limits: changed, but applied only by a restart",
    ])  # fmt: skip


async def list_checks(node: Node) -> dict[str, bool]:
    return {name: it.participant.credit_check for name, it in (await node.state()).participants.items()}


async def test_new_member_is_checked_unless_the_config_says_otherwise(new: Node) -> None:
    edit_config(new.config, (REQUIRED, ""), (ACME, f"{ACME}credit_check = false\n"))
    assert await new.start()
    edit_config(new.config, append='[[participant]]\nname = "START"\n')
    assert await new.start()
    edit_config(new.config, append='[[participant]]\nname = "APPLY"\n')
    await new.apply()
    keys: dict[str, Any] = {"API": {}, "HOUSE": {"credit_check": False}}
    for name, table in keys.items():
        await new.admin().add_participant(name, table)
    assert await list_checks(new) == {"ACME": False, "HOUSE": False} | dict.fromkeys(
        ("BOLT", "START", "APPLY", "API"), True
    )


@pytest.mark.parametrize("forgets", [False, True])
async def test_omitted_key_changes_no_existing_member(new: Node, forgets: bool) -> None:
    edit_config(new.config, (REQUIRED, "require_credit_check = false"))
    assert await new.start()
    if forgets:
        new.forget()
    edit_config(new.config, ("require_credit_check = false", ""), limit(1000))
    assert await new.start()
    assert (await new.apply("--prune"))[0] == 0
    await new.admin().change_participant("BOLT", {"max_open_orders": 5})
    assert await list_checks(new) == {"ACME": False, "BOLT": False}


async def test_required_check_degrades_health_until_everyone_has_it(new: Node) -> None:
    edit_config(new.config, (REQUIRED, "require_credit_check = false"))
    assert await new.start()
    await new.admin().add_participant("DUNE", {})
    new.config.write_text(CONFIG)
    assert (await new.start(), any((await list_checks(new)).values())) == (False, False)
    assert (await new.apply())[1][0].startswith(
        "participant[DUNE].credit_check: false, although the config has require"
    )
    await new.admin().change_participant("DUNE", {"credit_check": True})
    assert ((await new.apply())[0], all((await list_checks(new)).values()), await new.is_healthy()) == (0, True, True)
    with pytest.raises(ApiError, match="false is not allowed"):
        await new.admin().change_participant("DUNE", {"credit_check": False})
