"""The plan log and its writer, in one process, on both engines. No decoder runs."""

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import msgpack
import pytest

from exchange.hosting import releases
from exchange.hosting.pending_commands import PendingCommand, PendingCommands
from exchange.hosting.safe_mode_request import SafeModeRequest, has_request, save_request
from exchange.records.codec import encode
from exchange.records.trading import news
from exchange.records.trading.entities import Instrument, Participant, Session, Token
from exchange.records.trading.operator_commands import InstrumentHalted
from exchange.records.trading.reference_data import (
    LimitSet,
    ParticipantSet,
    ResultAnnounced,
    ResultWithdrawn,
    SafeModeSet,
    decode_reference_data,
)
from exchange.records.trading.rules import Rules
from exchange.reference.venue_state import VenueState
from exchange.telemetry.status import HostStatus
from exchange.telemetry.status_socket import serve_status
from ordinal.admin import leave_safe_mode as leaving
from ordinal.admin import operator_peer as peers
from ordinal.admin import start as starts
from ordinal.admin.attribution import Attribution
from ordinal.admin.entities import entity_routes
from ordinal.admin.maintenance.safe_mode import fetch_safe_mode
from ordinal.admin.operator_peer import Confirmation, OperatorPeer, operator_peer
from ordinal.admin.plans.plan import Wanted
from ordinal.admin.plans.rules import adopt_latest_rules
from ordinal.admin.plans.writer import VenueWriter
from ordinal.admin.results import halted_results
from ordinal.admin.service import OperatorService
from ordinal.admin.start import publish_reference_data
from ordinal.client import AdminClient, ApiError, Apply
from ordinal.config.deployment import resolve_deployment
from ordinal.config.entity_checks import Entities
from ordinal.config.process_plan import OPERATOR, access_table, peer_config
from ordinal.config.venue import Venue
from ordinal.errors import CheckFailedError, ConfigError, UnreachableError, UsageError
from ordinal.http.tokens import hash_token
from tests.kit.configs import PASSWORD_HASH, demo_venue
from tests.kit.local_streams import address, sequencer
from tests.kit.nats_cluster import NatsCluster
from tests.kit.records import decoder_activated, records_lost

VENUE, WITH_LEDGER = demo_venue(), demo_venue(clearing=True)


@pytest.fixture(params=["local", pytest.param("jetstream", marks=pytest.mark.long)])
def engine(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@asynccontextmanager
async def running(
    engine: str, directory: Path, monkeypatch: pytest.MonkeyPatch, venue: Venue = VENUE
) -> AsyncIterator[None]:
    config = peer_config(venue, directory, OPERATOR)
    if engine == "local":
        config = replace(config, sequencers={"sequencer": address(directory)})
        monkeypatch.setattr(peers, "peer_config", lambda *_: config)
        async with sequencer(directory, partitions=tuple(venue.partitions), access=access_table(venue)):
            yield
    else:
        cluster = NatsCluster(directory, 1, [OPERATOR])
        config = replace(config, sequencers={}, jetstream=cluster.address())
        monkeypatch.setattr(peers, "peer_config", lambda *_: config)
        with cluster.running():
            for partition in ("command", *venue.symbol_partitions):
                await cluster.create_log(partition)
            yield


def onboarding(name: str) -> Wanted:
    instrument = Instrument(symbol=name, partition="sym-2", tick="0.01", lot="1", largest_order="10")
    entities = Entities((instrument,), (Participant(name=name),), (), (Session(comp_id=name, participant=name),))
    return Wanted(entities, {name: "hash"})


async def change(directory: Path, wanted: Wanted) -> None:
    writer = VenueWriter(VENUE, directory)
    async with operator_peer(VENUE, directory) as peer:
        await writer.claim(peer)
        await writer.commit(peer, (await writer.plan(wanted, "user:ana")).records)
        await writer.reconcile(peer)


async def find(directory: Path, name: str) -> list[bool]:
    """Return whether the partitions have each of the four records of `onboarding`."""
    async with operator_peer(VENUE, directory) as peer:
        one = VenueState(map(decode_reference_data, await peer.read("sym-1", "refdata")))
        two = VenueState(map(decode_reference_data, await peer.read("sym-2", "refdata")))
    return [name in each for each in (one.participants, one.sessions, two.participants, two.instruments)]


@contextmanager
def crashing_after(allowed: int, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Interrupt the block once it has published this many records."""
    publish = OperatorPeer.publish

    async def crash(peer: OperatorPeer, partition: str, stream: str, payloads: Sequence[bytes], **options: Any) -> Any:
        nonlocal allowed
        sent, allowed = payloads[:allowed], max(0, allowed - len(payloads))
        confirmation: Confirmation = await publish(peer, partition, stream, sent, **options)
        if not allowed:
            raise InterruptedError
        return confirmation

    with monkeypatch.context() as patch, pytest.raises(InterruptedError):
        patch.setattr(OperatorPeer, "publish", crash)
        yield


async def test_change_interrupted_after_any_record_leaves_the_old_or_the_new_state(
    engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(engine, tmp_path, monkeypatch):
        assert await publish_reference_data(VENUE, tmp_path)
        outcomes = []
        for count in range(9):  # three records, the commit, and four records in the partitions
            with crashing_after(count, monkeypatch):
                await change(tmp_path, onboarding(f"N{count}"))
            assert not await publish_reference_data(VENUE, tmp_path)
            outcomes.append(await find(tmp_path, f"N{count}"))
        assert outcomes == [[False] * 4] * 4 + [[True] * 4] * 5
        assert await find(tmp_path, "N3") == [False] * 4, "later commits do not revive an abandoned plan"


async def test_fenced_writer_commits_nothing(engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running(engine, tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        writer = VenueWriter(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as stale:
            await writer.claim(stale)
            plan = await writer.plan(onboarding("OLD"))
            async with operator_peer(VENUE, tmp_path) as other:
                with monkeypatch.context() as patch, pytest.raises(UnreachableError, match="another operator"):
                    patch.setattr(peers, "TIMEOUT_S", 0.2)
                    await other.claim("command", "venue")
                await other.client("command").claim("command", "venue", 2**50)
            with pytest.raises(CheckFailedError, match="taken over"):
                await writer.commit(stale, plan.records)
        await change(tmp_path, onboarding("NEW"))
        assert (await find(tmp_path, "OLD"), await find(tmp_path, "NEW")) == ([False] * 4, [True] * 4)


async def test_command_says_that_another_has_written_while_it_was_disconnected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The venue restarts during a command, such as `activate`, and its start publishes to the same stream."""
    first, second = tmp_path / "a", tmp_path / "b"
    first.mkdir()

    async def run_command() -> None:
        async with AsyncExitStack() as stack:
            async with running("local", first, monkeypatch):
                stale = await stack.enter_async_context(operator_peer(VENUE, first))
                await stale.open("command", "operator")
            first.rename(second)  # so that the command cannot reconnect yet
            async with running("local", second, monkeypatch), operator_peer(VENUE, second) as other:
                await other.open("command", "operator")
                await other.publish("command", "operator", [b"activation"])
            second.rename(first)
            async with running("local", first, monkeypatch):
                await stale.publish("command", "operator", [b"rollback"])

    with pytest.raises(CheckFailedError, match="another command, or a start of the venue, has taken over"):
        await run_command()


async def test_concurrent_writers_take_turns(engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running(engine, tmp_path, monkeypatch):
        assert sorted(await asyncio.gather(*(publish_reference_data(VENUE, tmp_path) for _ in "ab"))) == [False, True]
        await asyncio.gather(*(change(tmp_path, onboarding(name)) for name in "ABC"))
        assert [await find(tmp_path, name) for name in "ABC"] == [[True] * 4] * 3


async def activate(peer: OperatorPeer, matcher_version: str | None = None) -> None:
    """Activate the installed version of every decoder, or the given one for the matchers."""
    await peer.open("command", "operator")
    for kind, partition in peer.venue.decoder_pairs:
        installed = peer.venue.decoders[kind].factory(partition).version
        version = matcher_version if matcher_version and kind == "matcher" else installed
        await peer.publish(
            "command",
            "operator",
            [encode(decoder_activated(kind, partition=partition, position=0, version=version, who=""))],
        )


async def test_new_venue_has_the_latest_rules_before_anything_else(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            assert decode_reference_data((await peer.read("sym-2", "refdata"))[0]) == LimitSet("rules", 8)


async def test_existing_venue_adopts_the_latest_rules_once_every_reader_knows_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    dune, run = Participant(name="DUNE", credit_check=True), tmp_path / "run"
    writer = VenueWriter(VENUE, tmp_path)
    run.mkdir(exist_ok=True)
    monkeypatch.setattr(releases, "PREVIOUS_RELEASE", Rules.RELEASE_1_0)  # so that there is a release to upgrade from
    async with running("local", tmp_path, monkeypatch), operator_peer(VENUE, tmp_path) as peer:
        with monkeypatch.context() as patch:
            patch.setattr(starts, "LATEST_RULES", Rules.RELEASE_1_0)
            await publish_reference_data(VENUE, tmp_path)
        await publish_reference_data(VENUE, tmp_path)  # a start of this release, which must not set them yet
        await writer.claim(peer)
        await writer.commit(peer, [ParticipantSet(dune)])
        await writer.reconcile(peer)
        before = len(await peer.read("sym-1", "refdata"))
        adopt = partial(adopt_latest_rules, peer, writer, is_start=True)
        old_status = partial(HostStatus, ready=True, services={}, known_rules=7)
        waiting = "the rules of release 1.0 still apply; those of 2.1 follow once you "

        with closing(await serve_status(run / "sequencer.sock", "sequencer", old_status)):
            await activate(peer, matcher_version="11")
            version = VENUE.decoders["matcher"].factory("sym-1").version
            activations = ", ".join(f"activate matcher sym-{n} --version {version}" for n in (1, 2))
            assert await adopt() == waiting + activations
            with closing(await serve_status(run / "gateway-1.sock", "gateway-1", old_status)):
                assert await adopt() == f"{waiting}restart gateway-1, {activations}"
                await activate(peer)
                assert await adopt() == waiting + "restart gateway-1"
            assert (await adopt(is_start=False)).startswith(waiting + "start gateway-1, start matcher-a, ")
            with closing(await serve_status(run / "gateway-1.sock", "gateway-1", partial(old_status, known_rules=8))):
                assert [await adopt(), await adopt()] == [None, None]
        published = [*map(decode_reference_data, (await peer.read("sym-1", "refdata"))[before:])]
    why = "rules of release 2.1"
    assert published == [LimitSet("rules", 8, why=why), ParticipantSet(dune, why=why)]


async def write_outdated_venue(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Create a venue with the rules of release 1.0 and the installed decoders, as a later release may have left it."""
    (directory / "run").mkdir(exist_ok=True)
    with monkeypatch.context() as patch:
        patch.setattr(starts, "LATEST_RULES", Rules.RELEASE_1_0)
        patch.setattr(releases, "PREVIOUS_RELEASE", Rules.RELEASE_1_0)
        await publish_reference_data(WITH_LEDGER, directory)
        async with operator_peer(WITH_LEDGER, directory) as peer:
            await (writer := VenueWriter(WITH_LEDGER, directory)).claim(peer)
            await writer.commit(peer, [ParticipantSet(Participant(name="DUNE", credit_check=True))])
            await writer.reconcile(peer)
            await activate(peer)


async def read_reference_data(directory: Path, partition: str = "sym-2") -> list[Any]:
    async with operator_peer(WITH_LEDGER, directory) as peer:
        return [*map(decode_reference_data, await peer.read(partition, "refdata"))]


@pytest.mark.long
@pytest.mark.parametrize("count", range(14))  # five records in the plan log, eight in the partitions, and news
async def test_upgrade_of_an_outdated_venue_is_completed_after_a_crash_at_any_record(
    count: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    start = partial(publish_reference_data, WITH_LEDGER, tmp_path, safe_mode=Attribution("user:ana", ""))
    async with running("local", tmp_path, monkeypatch, WITH_LEDGER):
        await write_outdated_venue(tmp_path, monkeypatch)
        before = len(await read_reference_data(tmp_path))
        with crashing_after(count, monkeypatch):
            await start()
        await start()
        published = (await read_reference_data(tmp_path))[before:]
    why = "rules of release 2.1"
    assert published == [
        SafeModeSet(active=True, who="user:ana"),
        LimitSet("rules", 8, why=why),
        ParticipantSet(Participant(name="DUNE", credit_check=True), why=why),
    ]


async def test_outdated_venue_stays_as_it_is_until_a_start_can_succeed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def read_plans() -> list[bytes]:
        async with operator_peer(WITH_LEDGER, tmp_path) as peer:
            return await peer.read("command", "venue")

    async with running("local", tmp_path, monkeypatch, WITH_LEDGER):
        await write_outdated_venue(tmp_path, monkeypatch)
        before = await read_plans()
        status = partial(HostStatus, ready=True, services={}, known_rules=6)
        with (
            closing(await serve_status(tmp_path / "run/gateway-1.sock", "gateway-1", status)),
            pytest.raises(UsageError, match=r"cannot run beside release 1\.5, which runs in gateway-1; stop the whole"),
        ):
            await publish_reference_data(WITH_LEDGER, tmp_path, safe_mode=Attribution("user:ana", ""))
        with pytest.raises(ConfigError, match=r"session\[ACME-1].comp_id: same as the venue's CompID"):
            await publish_reference_data(replace(WITH_LEDGER, comp_id="ACME-1"), tmp_path)
        with pytest.raises(UnreachableError, match=r"the rules of release 1\.0, and must be upgraded first; stop it"):
            await change(tmp_path, onboarding("EAST"))
        assert await read_plans() == before


async def test_new_token_that_moves_funds_shares_references_and_an_old_one_keeps_its_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def add_to_file(**roles: Any) -> Venue:
        return replace(VENUE, tokens={hash_token(name): Token(name=name, role=it) for name, it in roles.items()})

    async def list_sharing() -> list[str]:
        return sorted((await client.list_tokens()).shared_references)

    async with running("local", tmp_path, monkeypatch):
        client = AdminClient(partial(OperatorService(resolve_deployment(VENUE, tmp_path)).call, "user:ana"))
        await publish_reference_data(replace(add_to_file(old="treasury"), unshared_tokens=("old",)), tmp_path)
        await change(tmp_path, Wanted(Entities(tokens=(Token(name="bank", role="treasury"),)), {}, {"bank": "0" * 64}))

        venue = add_to_file(old="treasury", new="administrator", own="treasury", reader="viewer")
        for _ in range(2):
            await publish_reference_data(replace(venue, unshared_tokens=("own",)), tmp_path)
            for token in (Token(name="bank", role="treasury"), Token(name="hook", role="treasury")):
                await client.set_token(token)
            assert await list_sharing() == ["hook", "new"]

        await client.revoke_token("bank")
        for name, role in (("bank", "treasury"), ("reader", "treasury"), ("new", "viewer")):
            await client.set_token(Token(name=name, role=role))
        await client.set_token(Token(name="hook", role="treasury"), own_references=True)
        assert await list_sharing() == ["bank", "reader"]


async def test_new_wording_is_sent_as_news_by_whoever_completes_its_plan(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def reword(**keys: Any) -> Wanted:
        terms = {"symbol": "RAIN", "tick": "1", "lot": "1", "largest_order": "1", "cash_settled": True}
        return Wanted(Entities(instruments=(Instrument(**terms | keys),)))

    async def list_news() -> list[tuple[str, str]]:
        async with operator_peer(VENUE, tmp_path) as peer:
            return [(it.headline, it.text) for it in map(news.decode_published, await peer.read("sym-1", news.STREAM))]

    monkeypatch.setitem(globals(), "VENUE", WITH_LEDGER)  # a contract needs a ledger
    monkeypatch.setattr("ordinal.admin.plans.writer.read_scales", AsyncMock(return_value={}))
    old, new, writer = "a" * 1_000, "b" * 1_000, VenueWriter(VENUE, tmp_path)
    async with running("local", tmp_path, monkeypatch, VENUE):
        await publish_reference_data(VENUE, tmp_path)
        await change(tmp_path, reword(description=old))
        async with operator_peer(VENUE, tmp_path) as peer:  # this writer dies after its commit
            await writer.claim(peer)
            await writer.commit(peer, (await writer.plan(reword(description=new, name="Rain"))).records)
        successor = VenueWriter(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            await successor.claim(peer)
            with monkeypatch.context() as patch, pytest.raises(UnreachableError):
                patch.setattr(
                    "ordinal.admin.plans.writer.publish_notices", AsyncMock(side_effect=UnreachableError("down"))
                )
                await successor.reconcile(peer)
        successor = VenueWriter(VENUE, tmp_path)  # the previous one has died after the change had taken effect
        async with operator_peer(VENUE, tmp_path) as peer:
            assert not await successor.is_reconciled(peer)
            await successor.claim(peer)
            for _ in range(2):
                await successor.reconcile(peer)
            assert await VenueWriter(VENUE, tmp_path).is_reconciled(peer)
        effect = "The open orders were canceled. Positions stay, and the new text applies to them."
        assert await list_news() == [
            ("RAIN: the description has changed (1 of 2)", f"Old: {old}"),
            ("RAIN: the description has changed (2 of 2)", f"New: {new}\n\n{effect}"),
            ("RAIN: the name has changed", "Old: (none)\n\nNew: Rain"),
        ]


async def test_start_refuses_the_rules_of_a_later_release(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            await peer.claim("command", "venue")
            await peer.publish("command", "venue", [msgpack.packb([39, 99, "config", ""]), msgpack.packb([187, 1])])
        with pytest.raises(CheckFailedError, match="cannot read; install the latest release that has run this venue"):
            await publish_reference_data(VENUE, tmp_path)


async def test_listing_that_a_start_completes_after_a_loss_is_halted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        writer = VenueWriter(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            await writer.claim(peer)
            await writer.commit(peer, (await writer.plan(onboarding("LATE"))).records)
            await peer.open("sym-2", "operator")
            await peer.publish("sym-2", "operator", [encode(records_lost())])
        await publish_reference_data(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            listings = (await writer.folds["sym-2"].update(peer)).instruments
    assert {symbol: it.halted for symbol, it in listings.items()} == {"GAMA": False, "DLTA": False, "LATE": True}


async def test_first_start_needs_passwords(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("local", tmp_path, monkeypatch):
        with pytest.raises(ConfigError, match=r"session\[ACME-1\].password: missing"):
            await publish_reference_data(replace(VENUE, password_hashes={}), tmp_path)
        assert [await publish_reference_data(VENUE, tmp_path) for _ in range(2)] == [True, False]


async def test_no_name_or_reason_makes_a_token_follow_the_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    venue = replace(VENUE, tokens={hash_token("secret"): Token(name="config", role="administrator")})
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(venue, tmp_path)
        service = OperatorService(resolve_deployment(venue, tmp_path))
        for name, who in (("a", "token:config"), ("b", "user:config")):
            await AdminClient(partial(service.call, who)).set_token(Token(name=name, role="viewer"), why="config")
        await publish_reference_data(replace(venue, tokens={}), tmp_path)
        assert list((await service.read_state()).tokens) == ["a", "b"]


async def test_a_start_skips_a_member_token_without_its_participant(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tokens = {name: Token(name=name, role="trader", participant=name) for name in ("ACME", "NONE")}
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(replace(VENUE, tokens=tokens), tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            assert list((await VenueWriter(VENUE, tmp_path).claim(peer)).tokens) == ["ACME"]


async def test_demo_password_in_the_log_is_refused_off_loopback(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        exposed = replace(VENUE, password_hashes={}, host="0.0.0.0", refuses_demo_credentials=True)
        with pytest.raises(ConfigError, match=r"session\[ACME-1\].* the log has the published demo password"):
            await publish_reference_data(exposed, tmp_path)


async def test_demo_token_in_the_log_is_refused_behind_a_proxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("local", tmp_path, monkeypatch):
        tokens = {hash_token("demo"): Token(name="demo", role="administrator")}
        proxied = replace(VENUE, tokens=tokens, http_hosts=("venue.test",), refuses_demo_credentials=True)
        with pytest.raises(ConfigError, match=r": token\[demo\]: the log has .* not allowed on venue.test"):
            await publish_reference_data(proxied, tmp_path)
        await publish_reference_data(replace(proxied, tokens={}), tmp_path)


async def test_api_refuses_the_demo_password_off_loopback(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        exposed = replace(VENUE, host="0.0.0.0", refuses_demo_credentials=True)
        client = AdminClient(partial(OperatorService(resolve_deployment(exposed, tmp_path)).call, "user:ana"))
        before = await client.list_commands()
        session = {"comp_id": "NEW-1", "participant": "ACME"}
        for request in (
            partial(client.set_session, Session(**session), "demo"),
            partial(client.change_password, "ACME-1", "demo"),
            partial(client.apply, Apply(session=[session], password_hashes={"NEW-1": PASSWORD_HASH})),
        ):
            with pytest.raises(
                ApiError, match=r"invalid_request: .*password.* demo password is not allowed on 0.0.0.0"
            ):
                await request()
        assert await client.list_commands() == before


async def test_another_service_knows_keys_and_completes_a_plan(
    engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(engine, tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        services = [OperatorService(resolve_deployment(VENUE, tmp_path)) for _ in "ab"]
        one, other = (AdminClient(partial(service.call, "user:ana"), "key") for service in services)
        first = await one.set_token(Token(name="desk", role="treasury"))
        repeated = await other.set_token(Token(name="desk", role="treasury"))
        assert (first.message, repeated.message, repeated.secret) == ("token desk added", "token desk added", None)
        writer = VenueWriter(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            await writer.claim(peer)
            await writer.commit(peer, (await writer.plan(onboarding("LATE"))).records)
        committed = asyncio.Event()
        committed.set()
        following = asyncio.create_task(services[1].complete_plans(committed))
        try:
            async with asyncio.timeout(60):
                while await find(tmp_path, "LATE") != [True] * 4:  # noqa: ASYNC110 - it polls the log
                    await asyncio.sleep(0.1)
        finally:
            following.cancel()
            await asyncio.wait([following])


async def test_requested_safe_mode_reaches_each_partition_before_all_that_the_start_changes(
    engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    save_request(tmp_path, SafeModeRequest("user:ana", "it burnt"))
    async with running(engine, tmp_path, monkeypatch), operator_peer(VENUE, tmp_path) as peer:
        assert await publish_reference_data(VENUE, tmp_path)
        await publish_reference_data(VENUE, tmp_path, safe_mode=Attribution("user:bo", "again"))
        for partition in ("sym-1", "sym-2"):
            first, *others = map(decode_reference_data, await peer.read(partition, "refdata"))
            assert (first, SafeModeSet in map(type, others)) == (SafeModeSet(True, "user:ana", "it burnt"), False)


async def test_members_hear_once_of_the_safe_mode_that_the_restore_of_a_cluster_has_recorded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            writer = VenueWriter(VENUE, tmp_path)
            await writer.claim(peer)
            await writer.commit(peer, [SafeModeSet(True, "user:ana", "it burnt")])
        for _ in ("n1", "n2"):
            await publish_reference_data(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            items = map(news.decode_published, await peer.read("sym-1", news.STREAM))
        assert [item.headline for item in items] == ["SAFE_MODE"]


async def test_token_that_a_lagging_monitor_has_admitted_can_only_restrict(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    venue = replace(VENUE, tokens={hash_token("secret"): Token(name="demo", role="administrator")})
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(venue, tmp_path, safe_mode=Attribution("user:ana", ""))
        client = AdminClient(partial(OperatorService(resolve_deployment(VENUE, tmp_path)).call, "token:demo"))
        with pytest.raises(ApiError, match="safe_mode: the venue has entered safe mode"):
            await client.set_token(Token(name="foothold", role="treasury"))
        assert (await client.revoke_token("demo")).message == "token demo revoked"


async def test_request_covers_lagging_servers_until_safe_mode_is_left(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    save_request(tmp_path, SafeModeRequest("user:ana", ""))
    monkeypatch.setattr(leaving, "estimate_venue_time", AsyncMock(return_value=1))
    monkeypatch.setattr(entity_routes, "wait_for_gateways", AsyncMock())
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        assert has_request(tmp_path)
        await OperatorService(resolve_deployment(VENUE, tmp_path)).leave_safe_mode("user:ana", "", False)
        await publish_reference_data(VENUE, tmp_path)
        assert (has_request(tmp_path), await fetch_safe_mode(VENUE, tmp_path)) == (False, None)


async def test_result_is_due_although_venue_time_is_still_that_of_an_old_backup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(leaving, "estimate_venue_time", AsyncMock(return_value=1))
    monkeypatch.setattr(entity_routes, "wait_for_gateways", AsyncMock())
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path, safe_mode=Attribution("user:ana", ""))
        writer = VenueWriter(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            await writer.claim(peer)
            await writer.commit(peer, [ResultAnnounced(symbol="ALFA", price="1", settles_at=2)])
        with pytest.raises(UsageError, match="ALFA: the announced result 1 has been due since"):
            await OperatorService(resolve_deployment(VENUE, tmp_path)).leave_safe_mode("user:ana", "", False)


async def test_revocation_needs_a_choice_for_the_staff_tokens_that_descend_from_the_revoked_one(
    engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def connect(who: str) -> AdminClient:
        return AdminClient(partial(service.call, who))

    async def set_token(who: str, name: str, role: Any = "administrator") -> None:
        await connect(who).set_token(Token(name=name, role=role))

    async with running(engine, tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        service = OperatorService(resolve_deployment(VENUE, tmp_path))
        ana = connect("user:ana")
        await set_token("user:ana", "ops")
        await set_token("user:ana", "desk")
        await set_token("token:desk", "innocent", "viewer")  # before the thief has touched its author
        await set_token("token:ops", "desk", "treasury")
        await set_token("token:ops", "link")
        await set_token("token:link", "hidden")
        await connect("token:hidden").revoke_token("link", also_revoke="none")
        await set_token("user:ana", "link")  # another token with that name
        await set_token("token:link", "unrelated", "viewer")

        listing = [
            "ops is also behind these tokens, which were revoked earlier: link",
            "ops has created or changed these tokens, directly or through others, and they are valid:",
            "desk: treasury, created by user:ana, last changed by token:ops",
            "hidden: administrator, created by token:link",
            "say whether they go too; repeat the command with `also_revoke` (--also-revoke): staff, all (member tokens"
            " too) or none",
        ]
        for outcome in ("token ops revoked", "token ops was revoked already"):
            with pytest.raises(ApiError, match=r"^confirmation_required") as refused:
                await ana.with_key("key").revoke_token("ops")
            assert refused.value.message.split("\n") == [outcome, *listing]
        kept = await ana.revoke_token("ops", also_revoke="none")
        assert kept.message.split("\n") == ["token ops was revoked already", *listing[:-1]]

        tokens = {it.name: it for it in (await ana.list_tokens()).tokens}
        desk, hidden = tokens["desk"], tokens["hidden"]
        assert (desk.created_by, desk.changed_by, hidden.changed_by) == ("user:ana", "token:ops", "")
        assert "2020" < desk.created_at < desk.changed_at < hidden.created_at
        restarted = AdminClient(partial(OperatorService(resolve_deployment(VENUE, tmp_path)).call, "user:ana"))
        assert (await restarted.list_tokens()).tokens == list(tokens.values())

        taken = await ana.with_key("key").revoke_token("ops", also_revoke="staff")
        assert taken.changes == ["token[desk] revoked", "token[hidden] revoked"]
        assert taken.message.startswith("token ops was revoked already, and with it desk, hidden\n")
        assert {it.name for it in (await ana.list_tokens()).tokens} >= {"innocent", "link", "unrelated"}
        for name, also_revoke in (("ops", None), ("typo", "all")):
            with pytest.raises(ApiError, match=f"^not_found: no token {name}"):
                await ana.revoke_token(name, also_revoke=also_revoke)


async def test_halt_that_follows_a_result_in_the_log_or_is_pending_withdraws_it(
    engine: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fetch_halted(*_: object) -> set[str]:
        return {"ALFA", "BETA"}

    async def halt(symbol: str) -> None:
        await peer.publish("sym-1", "emergency/operator", [encode(InstrumentHalted(symbol, "user:bo", "wrong"))])

    monkeypatch.setattr(halted_results, "fetch_halted", fetch_halted)  # no matcher runs
    async with running(engine, tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        writer = VenueWriter(VENUE, tmp_path)
        async with operator_peer(VENUE, tmp_path) as peer:
            state = await writer.claim(peer)
            await peer.open("sym-1", "emergency/operator")
            await halt("BETA")
            await writer.commit(peer, [ResultAnnounced(it, "1", 2) for it in ("ALFA", "BETA", "GAMA")])
            await writer.reconcile(peer)
            await halt("ALFA")
            await PendingCommands(tmp_path).add([PendingCommand(InstrumentHalted("GAMA", "user:cy", ""), None, 1)])
            assert await halted_results.plan_withdrawals(peer, state) == [
                ResultWithdrawn("ALFA", "1", 2, who="user:bo", why="wrong"),
                ResultWithdrawn("GAMA", "1", 2, who="user:cy"),
            ]


async def test_colleagues_with_sudo_share_their_idempotency_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running("local", tmp_path, monkeypatch):
        await publish_reference_data(VENUE, tmp_path)
        service = OperatorService(resolve_deployment(VENUE, tmp_path))
        ana, bo = (AdminClient(partial(service.call, f"user:root (sudo {it})"), "key") for it in ("ana", "bo"))
        for colleague in (ana, bo):
            result = await colleague.set_token(Token(name="desk", role="viewer"), only_new=True)
            assert result.message == "token desk added"
        assert (await ana.list_tokens()).tokens[-1].created_by == "user:root (sudo ana)"
