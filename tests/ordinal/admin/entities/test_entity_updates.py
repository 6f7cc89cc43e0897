"""Creating and changing entities on a running venue: the demo, and one from `ordinal init`."""

import asyncio
import json
import re
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import aiohttp
import pytest

from ordinal.admin.queries import ledger_accounts
from ordinal.admin.queries.replays import ListCommands
from ordinal.admin.service import OperatorService
from ordinal.cli.app import run_command
from ordinal.client import AdminClient, ApiError, Deposit, OpenAccount, Token, connect, connect_admin
from ordinal.config.deployment import load_deployment
from tests.kit.configs import PASSWORD_HASH, replace_once, write_demo
from tests.kit.fix_client import summarize_reports
from tests.kit.member_client import open_member
from tests.kit.operations import admin, apply
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue

pytestmark = pytest.mark.long

GUIDE = Path(__file__).parents[4] / "docs/venue/operator-api.md"
TERMS = {"tick": "0.01", "lot": "1", "largest_order": 1000}
CREATE = {"If-None-Match": "*"}
REMEDY = "state its value, or repeat the command with `confirm` (--confirm)"


class Api:
    """The operator API of a venue, with an administrator's token."""

    def __init__(self, venue: RunningVenue, token: str) -> None:
        self.venue, self.token, self.url = venue, token, f"http://{venue.host}:{venue.http_port}"

    async def send(self, request: str, body: Any = None, headers: dict[str, str] | None = None) -> tuple[int, Any]:
        method, path = request.split()
        headers = {"Authorization": f"Bearer {self.token}", **(headers or {})}
        async with aiohttp.request(method, f"{self.url}/api/v1/admin/{path}", json=body, headers=headers) as response:
            return response.status, await response.json()

    async def expect(self, request: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        status, response = await self.send(request, body, headers)
        assert status == 200, response
        return response

    async def fail(self, request: str, body: Any = None, headers: dict[str, str] | None = None) -> str:
        """Return the status, the code and the message of a request that must change nothing."""
        list_latest = partial(ListCommands(1).run, load_deployment(self.venue.data))
        before = list_latest()
        status, response = await self.send(request, body, headers)
        assert status != 200 and list_latest() == before, response
        return f"{status} {response['code']} {response['message']}"

    def create_direct_client(self) -> AdminClient:
        """Return a client with an operator service of its own, as a second monitor or a command without one has."""
        deployment = load_deployment(self.venue.data)
        assert deployment is not None
        return AdminClient(partial(OperatorService(deployment).call, "user:ana"))


@pytest.fixture(scope="module")
def demo(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    directory = tmp_path_factory.mktemp("demo")
    limits = "[limits]\nstall_timeout_ms = 120_000\n"
    config = write_demo(directory, ('day_end = "00:00"', ""), append=limits, clearing=True, layout="single")
    with running_venue(directory / "data", config) as venue:
        yield Api(venue, "demo")


@pytest.fixture(scope="module")
def own(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Api]:
    directory = tmp_path_factory.mktemp("own")
    assert run_command(["init", str(directory)]) == 0
    config = directory / "venue.toml"
    config.write_text(replace_once(config.read_text(), ("# layout =", "layout =")))
    with running_venue(directory / "data/venue", config) as venue:
        added = admin(venue, "token", "add", "ops", "--role", "administrator", "--json")[1]
        yield Api(venue, json.loads(added)["secret"])


def run_guide(api: Api, token: str, *blocks: int) -> list[Any]:
    """Run shell blocks of the operator API's guide, after its functions, and return the replies."""
    found = re.findall(r"```sh\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    script = "\n".join([*re.findall(r"^\w+\(\) .*", found[1], re.MULTILINE), *(found[number] for number in blocks)])
    script = script.replace("http://127.0.0.1:9080", api.url).replace("http://127.0.0.1:9070", api.venue.ledger_url)
    script = f"TOKEN={token}\n" + script.replace("TOKEN=demo", "").replace("curl -s", r"curl -s -w '\n'")
    done = subprocess.run(["bash", "-ec", script], capture_output=True, text=True, check=True)
    return [json.loads(line) for line in done.stdout.splitlines()]


@pytest.mark.skipif(not shutil.which("curl"), reason="the guide uses curl")
@pytest.mark.parametrize("kind", ["demo", "own"])
async def test_new_member_of_the_guide_trades_over_fix_and_http(request: pytest.FixtureRequest, kind: str) -> None:
    api: Api = await asyncio.to_thread(request.getfixturevalue, kind)
    arguments = re.findall(r"^ordinal admin (token add signup .*)", GUIDE.read_text(), re.MULTILINE)[0].split()
    page = json.loads(admin(api.venue, *arguments, "--json")[1])["secret"]
    _, token, *_, deposit = replies = run_guide(api, page, 1) + run_guide(api, api.token, 2)
    assert [reply.get("code") for reply in replies] == [None] * 5 and deposit["status"] == "ok"
    await api.expect("PATCH participants/BOLT", {"credit_lines": {"EPSI": 20}})
    seller = await api.expect("PUT tokens/seller", {"role": "trader", "participant": "BOLT"}, CREATE)
    dune = await api.venue.logged_on("DUNE-1", "secret")
    async with open_member(api.venue, seller["secret"]) as bolt, open_member(api.venue, token["secret"]) as web:
        await bolt.enter("sell", "20", "10.00", symbol="EPSI")
        await dune.order("OVER", "buy 101 EPSI 10.00")
        await dune.order("FIX", "buy 10 EPSI 10.00")
        assert summarize_reports(await dune.frames(3)) == [("8", "INSUFFICIENT_CREDIT"), ("0", ""), ("F", "")]
        assert (await web.enter("buy", "10", "10.00", symbol="EPSI"))["status"] == "filled"
    await dune.log_off()
    assert [reply["code"] for reply in run_guide(api, page, 1)] == ["already_exists", "forbidden"]
    *changes, participant = run_guide(api, api.token, 3, 4)
    assert [reply.get("code") for reply in changes] == [None] * 5
    assert (participant["credit_check"], participant["credit_lines"]) == (True, {"EPSI": "50"})


async def test_unchanged_file_does_not_undo_a_cut_line_or_a_removed_session(demo: Api) -> None:
    file = {
        "participant": [{"name": "CUT", "credit_check": True, "credit_lines": {"USD": 50_000}}],
        "session": [{"comp_id": "CUT-1", "participant": "CUT", "password": "secret"}],
    }
    await demo.expect("POST apply", file)
    await demo.expect("PATCH participants/CUT", {"credit_lines": {"USD": 0}})
    await demo.expect("POST sessions/CUT-1/remove")
    assert (await demo.fail("POST apply", file)).splitlines() == [
        '409 confirmation_required participant[CUT].credit_lines.USD: this would loosen it from "0" to "50000"; '
        "keep the venue's value, or repeat the command with `confirm` (--confirm)",
        "session[CUT-1]: was removed, and could log on again; "
        "leave it out, or repeat the command with `confirm` (--confirm)",
    ]
    await demo.expect("POST apply", file | {"confirm": True})
    assert (await demo.expect("GET participants/CUT"))["credit_lines"] == {"USD": "50000"}


async def test_list_of_commands_has_their_outcomes(demo: Api) -> None:
    await demo.expect("PUT instruments/DONE", TERMS)
    for request in (
        "instruments/DONE/halt",
        "trades/sym-1-1-T1/bust",
        "orders/sym-1-1/cancel",
        "sessions/CRUX-1/reset",
    ):
        await demo.send(f"POST {request}")
    commands = (await demo.expect("GET commands?limit=5"))["commands"]
    assert [(it["outcome"], it["reject_reason"]) for it in reversed(commands)] == [
        ("accepted", ""), ("accepted", ""), ("rejected", "UNKNOWN_TRADE (no trade has the ID sym-1-1-T1)"),
        ("rejected", "UNKNOWN_ORDER (1)"), ("accepted", ""),
    ]  # fmt: skip
    assert 'outcome="rejected" reject_reason="UNKNOWN_TRADE' in admin(demo.venue, "commands", "--limit", "3")[1]


async def test_put_that_omits_a_control_needs_confirm(demo: Api) -> None:
    await demo.expect("PUT participants/PUT", {"credit_check": True, "max_notional": 5})
    body = {"credit_lines": {"ALFA": 50}}
    assert await demo.fail("PUT participants/PUT", body) == (
        f"409 confirmation_required participant[PUT].credit_check: omitted, which would loosen it from true to false; "
        f'{REMEDY}\nparticipant[PUT].max_notional: omitted, which would loosen it from "5" to none; {REMEDY}'
    )
    assert (await demo.fail("PUT participants/PUT", body | {"confirm": "no"})).startswith("400 invalid_request confirm")
    await demo.expect("PUT participants/PUT", body | {"credit_check": True, "max_notional": None})
    changed = await demo.expect("PUT participants/PUT", body | {"confirm": True})
    assert changed["changes"] == ["participant[PUT].credit_check: true -> false"]


@pytest.mark.parametrize(
    ("path", "required", "control"),
    [
        ("instruments/BAND", TERMS, {"price_band": "5"}),
        ("sessions/READER", {"participant": "ACME", "password": "secret"}, {"read_only": True}),
        ("tokens/auditor", {"role": "viewer"}, {"accounts": ["ACME"]}),
    ],
)
async def test_every_put_guards_its_name_and_its_controls(demo: Api, path: str, required: Any, control: Any) -> None:
    await demo.expect(f"PUT {path}", required | control, CREATE)
    assert (await demo.fail(f"PUT {path}", required | control, CREATE)).startswith("412 already_exists ")
    assert re.match(
        rf"409 confirmation_required \S+\.{next(iter(control))}: ", await demo.fail(f"PUT {path}", required)
    )
    assert len((await demo.expect(f"PUT {path}", required | {"confirm": True}))["changes"]) == 1


@pytest.mark.parametrize("path", ["instruments/DLTA", "participants/BOLT", "sessions/BOLT-1", "sessions/ACME-DC"])
async def test_reply_to_get_is_a_body_that_changes_nothing(demo: Api, path: str) -> None:
    entity = await demo.expect(f"GET {path}")
    for method in ("PUT", "PATCH"):
        assert await demo.expect(f"{method} {path}", entity) == {"message": "nothing to change", "changes": []}
    unknown = f"{path.partition('/')[0]}/NONE"
    assert (await demo.fail(f"PATCH {unknown}", {}))[:13] == (await demo.fail(f"GET {unknown}"))[:13] == "404 not_found"


async def test_patch_changes_only_what_it_names(demo: Api) -> None:
    await demo.expect("PUT participants/PAT", {"credit_check": True, "max_notional": 5, "credit_lines": {"USD": 1}})
    patch = {"credit_lines": {"ALFA": 2, "BETA": None}, "max_notional": None, "why": "review"}
    changed = await demo.expect("PATCH participants/PAT", patch, {"Content-Type": "application/merge-patch+json"})
    assert changed["changes"] == [
        'participant[PAT].max_notional: "5" -> none',
        'participant[PAT].credit_lines.ALFA: none -> "2"',
    ]
    for body, error in (
        ({"max_notinal": None}, "participant[PAT].max_notinal: no such key"),
        ({"name": "ACME"}, 'name: "ACME" is not allowed'),
        ({"credit_lines": {"USD": {"a": 1}}}, "participant[PAT].credit_lines: "),
    ):
        assert (await demo.fail("PATCH participants/PAT", body)).startswith(f"400 invalid_request {error}")
    assert (await demo.fail("PATCH instruments/DLTA", {"tick": None})).startswith(
        "400 invalid_request instrument[DLTA]"
    )
    assert (await demo.fail("PATCH instruments/DLTA", {"tick": "0.05"})).startswith(
        "409 conflict instrument[DLTA].tick"
    )
    changed = await demo.expect("PATCH sessions/CRUX-2", {"throttle": True, "password": "new"})
    assert changed["changes"] == ["session[CRUX-2].throttle: false -> true", "session[CRUX-2].password changed"]


async def test_change_commands_set_unset_and_replace(demo: Api) -> None:
    await demo.expect("PUT participants/CLI", {"max_notional": 5, "credit_lines": {"USD": 1, "ALFA": 2, "BETA": 3}})
    for arguments, lines in (
        ("--set credit_lines.GAMA=4 --unset credit_lines.BETA", {"USD": "1", "ALFA": "2", "GAMA": "4"}),
        ("--set credit_lines={USD=9}", {"USD": "9"}),
        ("--set credit_lines={}", {}),
    ):
        assert admin(demo.venue, "participant", "change", "CLI", *arguments.split())[0] == 0
        participant = await demo.expect("GET participants/CLI")
        assert (participant["credit_lines"], participant["max_notional"]) == (lines, "5")
    assert admin(demo.venue, "instrument", "change", "GAMA", "--set", "largest_order=7")[0] == 0
    assert admin(demo.venue, "session", "change", "CRUX-DC", "--set", "feed_heartbeat_s=7")[0] == 0
    assert (await demo.expect("GET instruments/GAMA"))["largest_order"] == "7"
    assert (await demo.expect("GET sessions/CRUX-DC"))["feed_heartbeat_s"] == 7


async def test_text_needs_no_quotes_on_the_command_line(demo: Api) -> None:
    await demo.expect("PUT instruments/BARE", {"tick": "0.01", "lot": "1", "largest_order": "5"})
    await demo.expect("PUT participants/BARE", {})
    for entity, assignment, expected in (
        ("instrument", "taker_fee=1", "1"),
        ("instrument", "maker_fee=-0.10", "-0.10"),
        ("instrument", 'maker_fee="0.2"', "0.2"),
        ("instrument", "largest_order=1_000", "1000"),
        ("instrument", 'description=It "rains" = 1', 'It "rains" = 1'),
        ("instrument", "identifiers.isin=US0378331005", {"isin": "US0378331005"}),
        ("participant", "self_trade_prevention=decrement", "decrement"),
        ("participant", "taker_fees.BARE=2", {"BARE": "2"}),
        ("participant", "credit_lines={USD=0.50}", {"USD": "0.50"}),
    ):
        code, text = admin(demo.venue, entity, "change", "BARE", "--set", assignment)
        assert code == 0, text
        key = assignment.partition("=")[0].partition(".")[0]
        assert (await demo.expect(f"GET {entity}s/BARE"))[key] == expected


async def test_concurrent_changes_all_take_effect(demo: Api) -> None:
    await demo.expect("PUT participants/RACE", {})
    command = partial(asyncio.to_thread, admin, demo.venue, "participant", "change", "RACE", "--set")
    outcomes = await asyncio.gather(command("max_notional=5"), command("max_open_orders=6"))
    assert [code for code, _ in outcomes] == [0, 0]
    await asyncio.gather(
        *(demo.expect("PATCH participants/RACE", {"credit_lines": {asset: 1}}) for asset in ("USD", "ALFA")),
        *(demo.create_direct_client().change_participant("RACE", {"credit_lines": {it: 2}}) for it in ("BETA", "GAMA")),
    )
    participant = await demo.expect("GET participants/RACE")
    assert (participant["max_notional"], participant["max_open_orders"]) == ("5", 6)
    assert participant["credit_lines"] == {"USD": "1", "ALFA": "1", "BETA": "2", "GAMA": "2"}


async def test_one_of_concurrent_sign_ups_gets_the_name(demo: Api) -> None:
    sign_ups = [demo.create_direct_client().add_participant("TWIN", {}) for _ in range(3)]
    outcomes = await asyncio.gather(*sign_ups, return_exceptions=True)
    assert sorted(it.code if isinstance(it, ApiError) else "added" for it in outcomes) == [
        "added", "conflict", "conflict",
    ]  # fmt: skip


async def test_csv_keeps_the_columns_that_it_lacks(demo: Api, tmp_path: Path) -> None:
    await demo.expect("PUT participants/CSV", {"credit_check": True, "credit_lines": {"USD": 1, "BETA": 3}})
    members, instruments = tmp_path / "members.csv", tmp_path / "instruments.csv"
    members.write_text("name,credit_lines.ALFA,credit_lines.BETA\nCSV,50,\n")
    instruments.write_text("symbol,name\nDLTA,Delta\n")
    files = "--csv", str(members), "--csv", str(instruments)
    assert json.loads(apply(demo.venue, *files, "--confirm", "--json")[1])["changes"] == [
        'instrument[DLTA].name: none -> "Delta"',
        'participant[CSV].credit_lines.BETA: "3" -> none',
        'participant[CSV].credit_lines.ALFA: none -> "50"',
    ]
    members.write_text("name,credit_check\nCSV,\n")
    error = f"{members}: participant[CSV].credit_check: omitted, which would loosen it from true to false; {REMEDY}\n"
    assert (
        apply(demo.venue, "--csv", str(members)) == apply(demo.venue, "--csv", str(members), "--dry-run") == (2, error)
    )
    assert apply(demo.venue, "--csv", str(members), "--confirm")[1].startswith("participant[CSV].credit_check: true ->")


async def test_apply_of_a_config_that_omits_a_control_changes_nothing(demo: Api) -> None:
    await demo.expect("PUT participants/TOML", {"credit_check": True})
    body = {"participant": [{"name": "OTHER"}, {"name": "TOML"}]}
    assert (await demo.fail("POST apply", body)).startswith("409 confirmation_required participant[TOML].credit_check")
    assert len((await demo.expect("POST apply", body | {"confirm": True}))["changes"]) == 2


async def test_delisted_symbol_is_taken_and_keeps_its_controls(demo: Api) -> None:
    await demo.expect("PUT instruments/GONE", TERMS | {"price_band": "5"})
    await demo.expect("POST instruments/GONE/halt")
    await demo.expect("POST instruments/GONE/delist")
    assert (await demo.fail("PATCH instruments/GONE", {})).startswith("404 not_found instrument[GONE]: is delisted")
    assert (await demo.fail("PUT instruments/GONE", TERMS, CREATE)).startswith(
        "412 already_exists instrument[GONE]: was"
    )
    assert (await demo.fail("PUT instruments/GONE?only_new=true", TERMS)).startswith("409 conflict instrument[GONE]: ")
    assert (await demo.fail("PUT instruments/GONE", TERMS)).startswith("409 confirmation_required")
    assert (await demo.expect("POST apply", {"instrument": [{"symbol": "GONE", **TERMS}]}))["changes"] == []


async def test_key_covers_the_method_and_the_condition(demo: Api) -> None:
    key = {"Idempotency-Key": "sign-up-1"}
    assert (await demo.fail("PUT participants/ACME", {}, CREATE | key)).startswith("412 ")  # which frees the key
    first = await demo.expect("PUT participants/KEY", {}, CREATE | key)
    assert await demo.expect("PUT participants/KEY", {}, CREATE | key) == first
    for method in ("PUT", "PATCH"):
        assert (await demo.fail(f"{method} participants/KEY", {}, key)).startswith("409 conflict Idempotency-Key")
    await demo.expect("PUT participants/KEY", {}, {"Idempotency-Key": "put-1"})
    assert (await demo.fail("PATCH participants/KEY", {}, {"Idempotency-Key": "put-1"})).startswith("409 conflict ")
    for request, value in (("PUT participants/KEY", '"*"'), ("POST apply", "*")):
        assert (await demo.fail(request, {}, {"If-None-Match": value})).startswith("400 invalid_request If-None-Match")


async def test_new_participant_does_not_take_a_ledger_account(demo: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    async with connect(demo.venue.ledger_url, "demo") as ledger:
        await ledger.submit(OpenAccount("treasury"))
    problem = "participant[treasury]: the ledger has an account of this name, which the new member would own"
    assert (await demo.fail("PUT participants/treasury", {"confirm": True}, CREATE)).startswith(
        f"412 already_exists {problem}"
    )
    assert (await demo.fail("PUT participants/treasury?only_new=true", {})).startswith(f"409 conflict {problem}")
    for request, body in (("PUT participants/treasury", {}), ("POST apply", {"participant": [{"name": "treasury"}]})):
        assert (await demo.fail(request, body)).startswith(f"409 confirmation_required {problem}")
    monkeypatch.setattr(ledger_accounts, "_MAX_QUERIES", 0)  # the answer then comes from the log
    with pytest.raises(ApiError, match=r"participant\[treasury]: the ledger has an account"):
        await demo.create_direct_client().add_participant("treasury", {})
    await demo.expect("PUT participants/treasury", {"confirm": True})


async def test_name_of_a_revoked_submitter_goes_only_to_its_replacement(demo: Api) -> None:
    async with connect_admin(demo.url, "demo") as client:
        await client.set_token(Token(name="bank", role="treasury"))
        await client.revoke_token("bank")
        await demo.expect("PUT tokens/bank", {"role": "treasury"}, CREATE)
        await client.revoke_token("bank")
        member = {"role": "trader", "participant": "ACME"}
        assert (await demo.fail("PUT tokens/bank", member)).startswith("409 conflict token[bank]: was the name of")
        assert (await client.set_token(Token(name="bank", role="treasury"), only_new=True)).secret


async def test_old_password_does_not_open_the_session_of_another_participant(demo: Api) -> None:
    def build(participant: str) -> Any:
        return {
            "session": [{"comp_id": "DESK", "participant": participant}],
            "password_hashes": {"DESK": PASSWORD_HASH},
        }

    await demo.expect("POST apply", build("ACME"))
    await demo.expect("POST sessions/DESK/remove")
    assert (await demo.fail("POST apply", build("BOLT"))).startswith("409 conflict session[DESK].password: is that of")
    await demo.expect("POST apply", build("ACME") | {"confirm": True})


async def test_comp_id_goes_to_another_participant_only_if_confirmed(demo: Api) -> None:
    for _ in range(2):
        await demo.expect("PUT sessions/W", {"participant": "ACME", "password": "old"}, CREATE)
        await demo.expect("POST sessions/W/remove")
    body, problem = {"participant": "BOLT", "password": "new"}, "session[W]: was a session of ACME, so it would take"
    assert (await demo.fail("PUT sessions/W", body, CREATE)).startswith(f"412 already_exists {problem}")
    for request, keys in (("PUT sessions/W", body), ("POST apply", {"session": [{"comp_id": "W", **body}]})):
        assert (await demo.fail(request, keys)).startswith(f"409 confirmation_required {problem}")
    add = partial(admin, demo.venue, "session", "add", "W", "--participant", "BOLT", stdin="new\n")
    assert [add()[0], add("--confirm")[0]] == [2, 0]


async def test_sign_up_from_csv_files_does_not_take_over_a_member(demo: Api, tmp_path: Path) -> None:
    def sign_up(members: str, sessions: str, *options: str) -> tuple[int, list[str]]:
        (tmp_path / "m.csv").write_text(f"name,max_notional\n{members}")
        (tmp_path / "s.csv").write_text(f"comp_id,participant,password\n{sessions}")
        code, text = apply(demo.venue, "--csv", f"{tmp_path}/m.csv", "--csv", f"{tmp_path}/s.csv", *options)
        return code, re.findall(r"\w+\[.*?][^;,\n]*", text)

    assert sign_up("BOB,5", "BOB-1,BOB,bob", "--only-new") == (0, ["participant[BOB] added", "session[BOB-1] added"])
    files = "BOB,4\nEVE,9", "BOB-1,BOB,newbob\nEVE-1,EVE,eve"
    taken = ["participant[BOB]: already exists", "session[BOB-1]: already exists"]
    assert sign_up(*files, "--only-new") == sign_up(*files, "--only-new", "--confirm") == (2, taken)
    assert sign_up(*files) == (2, ["session[BOB-1].password: would replace that of an existing session"])
    assert (await demo.expect("GET participants/BOB"))["max_notional"] == "5"
    assert sign_up("BOB,5\nEVE,9", "BOB-1,BOB,bob") == (0, ["participant[EVE] added"])
    assert sign_up("", "BOB-1,BOB,second") == (0, ["session[BOB-1].password changed"])
    assert sign_up(*files, "--confirm")[0] == 0
    body = {"only_new": True, "participant": [{"name": "FAY"}], "password_hashes": {"BOB-1": PASSWORD_HASH}}
    assert (await demo.fail("POST apply", body)).startswith("409 conflict session[BOB-1].password: would change")


async def test_name_that_differs_only_in_case_needs_confirm(demo: Api) -> None:
    problem = "participant[acme]: differs from ACME only in case"
    assert (await demo.fail("PUT participants/acme", {}, CREATE)).startswith(f"412 already_exists {problem}")
    assert (await demo.fail("PUT participants/acme", {})).startswith(f"409 confirmation_required {problem}")
    twins = {"participant": [{"name": "Gus"}, {"name": "GUS"}]}
    assert (await demo.fail("POST apply", twins)).startswith("409 confirmation_required participant[GUS]: differs")
    await demo.expect("POST apply", twins | {"confirm": True})
    assert (await demo.expect("POST apply", twins))["changes"] == []
    assert [admin(demo.venue, "participant", "add", "acme", *it)[0] for it in ((), ("--confirm",))] == [2, 0]


async def test_credit_line_in_use_is_not_dropped_by_omission(demo: Api, tmp_path: Path) -> None:
    await demo.expect("PUT instruments/LINE", TERMS)
    checked, lines = {"credit_check": True}, {"credit_lines": {"LINE": 50, "USD": 7}}
    await demo.expect("PUT participants/SHORT", checked | lines)
    token = await demo.expect("PUT tokens/short", {"role": "trader", "participant": "SHORT"})
    async with open_member(demo.venue, token["secret"]) as short, open_member(demo.venue, "acme") as acme:
        await short.enter("sell", "20", "10.00", symbol="LINE")
        await acme.enter("buy", "20", "10.00", symbol="LINE")
    table = {"name": "SHORT", **checked}
    for request, body in (
        ("PUT participants/SHORT", checked),
        ("PUT participants/SHORT", checked | {"credit_lines": {"USD": 7}}),
        ("POST apply", {"participant": [table]}),
    ):
        assert await demo.fail(request, body) == (
            "409 confirmation_required participant[SHORT].credit_lines.LINE: omitted, which would drop a line of 50 "
            "that is in use for 20 LINE; state its value, or repeat the command with `allow_overdraft` "
            "(--allow-overdraft) or `confirm`"
        )
    (tmp_path / "m.csv").write_text("name,credit_lines.LINE\nSHORT,\n")
    assert [apply(demo.venue, "--csv", f"{tmp_path}/m.csv", *it)[0] for it in ((), ("--allow-overdraft",))] == [2, 0]
    for request, body in (
        ("PUT participants/SHORT", checked | {"credit_lines": {"LINE": 1}}),
        ("PUT participants/SHORT", checked | {"confirm": True}),
        ("PUT participants/SHORT", checked | {"allow_overdraft": True}),
        ("PATCH participants/SHORT", {"credit_lines": None, "allow_overdraft": True}),
    ):
        await demo.expect("PATCH participants/SHORT", lines)
        assert len((await demo.expect(request, body))["changes"]) == 2
    assert ".credit_check: omitted" in await demo.fail("PUT participants/SHORT", {"allow_overdraft": True})


async def test_list_of_tokens_shows_which_share_references(own: Api) -> None:
    listed, sharing = await own.expect("GET tokens"), ["console", "ops"]
    first = {"name": "console", "role": "viewer", "shared_references": True, "created_by": "config", "created_at": ANY}
    assert (listed["tokens"][0], listed["shared_references"]) == (first, sharing)
    async with connect_admin(own.url, own.token) as client:
        assert [it.name for it in (await client.list_tokens()).tokens if it.shared_references] == sharing


async def test_ordinary_aiohttp_script_sees_every_token_and_key(demo: Api) -> None:
    await demo.expect("PUT tokens/signup", {"role": "onboarding"})
    await demo.expect("PUT instruments/SLEET", TERMS | {"cash_settled": True, "min_settlement_delay_s": 600})
    read = partial(demo.expect, headers={"Content-Type": "application/json"})
    assert ("signup", "onboarding") in [(it["name"], it["role"]) for it in (await read("GET tokens"))["tokens"]]
    listed = [*(await read("GET config"))["instrument"], *(await read("GET instruments"))["instruments"]]
    listed.append(await read("GET instruments/SLEET"))
    assert [it["min_settlement_delay_s"] for it in listed if it["symbol"] == "SLEET"] == [600] * 3


async def test_deposit_that_a_new_token_repeats_is_booked_once_unless_one_has_opted_out(demo: Api) -> None:
    warnings, duplicates = [], []
    for number, options in enumerate(("treasury", "administrator", "treasury --own-references", "treasury")):
        reply = json.loads(admin(demo.venue, *f"token add t{number} --role {options} --json".split())[1])
        warnings.append(re.split("[,;]", reply["warning"] or "")[0])
        async with connect(demo.venue.ledger_url, reply["secret"]) as ledger:
            duplicates.append((await ledger.submit(Deposit("CRUX", "1", "USD"), "webhook-1")).duplicate)
    assert duplicates == [False, True, False, True]
    assert warnings[:3] == ["", "", "this token's ledger references are its own"]
    assert warnings[3] == "these tokens have used ledger references of their own: t2"


async def test_required_check_is_the_default_of_every_way_in(own: Api, tmp_path: Path) -> None:
    (tmp_path / "members.csv").write_text("name,credit_check\nCSV,\n")
    assert apply(own.venue, "--csv", str(tmp_path / "members.csv"))[0] == 0
    assert admin(own.venue, "participant", "add", "CLI")[0] == 0
    await own.expect("PUT participants/PUT", {})
    await own.expect("POST apply", {"participant": [{"name": "APPLY"}]})
    for method, body in (("PUT", {}), ("PUT", {"confirm": True}), ("PATCH", {"credit_check": None})):
        assert (await own.expect(f"{method} participants/PUT", body))["changes"] == []
    checks = {it["name"]: it["credit_check"] for it in (await own.expect("GET participants"))["participants"]}
    assert checks.keys() >= {"ACME", "BOLT", "CSV", "CLI", "PUT", "APPLY"} and all(checks.values())


async def test_required_check_cannot_be_turned_off(own: Api) -> None:
    off, problem = {"credit_check": False, "confirm": True}, "false is not allowed, because the venue has require_"
    for request in ("PUT participants/NEW", "PUT participants/ACME", "PATCH participants/ACME"):
        assert re.match(rf"409 conflict participant\[\w+].credit_check: {problem}", await own.fail(request, off))
    code, text = admin(own.venue, "participant", "add", "NEW", "--set", "credit_check=false")
    assert (code, problem in text) == (2, True)


def test_dump_keeps_the_requirement(own: Api) -> None:
    dump = ordinal("config", "dump", str(own.venue.config), "--data", str(own.venue.data)).stdout
    assert "\nrequire_credit_check = true\n" in dump
    own.venue.config.write_text(dump)
    assert apply(own.venue) == (0, "nothing to change: the venue already matches\n")


async def test_every_route_that_narrows_a_drop_copy_needs_confirm(demo: Api) -> None:
    copy, scope = {"participant": "ACME", "purpose": "drop_copy"}, {"scope_participants": ["CRUX"]}
    dropped = "session[RISK]: this change ends its drop copies of participant ACME"
    for request, body in (
        ("PUT sessions/RISK", copy | scope),
        ("PATCH sessions/RISK", scope),
        ("POST apply", {"session": [{"comp_id": "RISK"} | copy | scope]}),
        ("POST apply", {"session": [{"comp_id": "RISK"} | scope], "merge": True}),
        ("POST sessions/RISK/remove", {}),
    ):
        await demo.expect("PUT sessions/RISK", copy | {"password": "secret", "confirm": True})
        error = await demo.fail(request, body)
        assert error.startswith("409 confirmation_required ")
        assert error.endswith(f"{dropped}; keep them in its scope, or repeat the command with `confirm` (--confirm)")
        assert dropped in (await demo.expect(request, body | {"confirm": True}))["message"]
    await demo.expect("PUT sessions/RISK", copy | {"password": "secret"})
    assert dropped in await demo.fail("POST apply", {"prune": True, "dry_run": True})
    await demo.expect("PATCH sessions/RISK", {"scope_participants": ["ACME", "CRUX"]})
    for command in (("change", "RISK", "--unset", "scope_participants"), ("remove", "RISK")):
        run = partial(admin, demo.venue, "session", *command)
        assert [run()[0], run("--confirm")[0]] == [2, 0]
