"""An asynchronous client for the operator API."""

import asyncio
import ssl
import time
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import aclosing, asynccontextmanager
from functools import reduce
from pathlib import Path
from typing import Any, Literal

import msgspec
from msgspec.inspect import CollectionType, Metadata, StructType, Type, UnionType, type_info

from exchange.records.tables import Table
from exchange.records.trading.entities import (
    DEFAULT_SYMBOL_PARTITION,
    Account,
    Instrument,
    Participant,
    Session,
    Token,
)
from exchange.runtime.reasons import reason_of
from exchange.runtime.tasks import limit_time
from exchange.runtime.times import UtcNs
from ordinal.api.addresses import check_scheme
from ordinal.api.admin_messages import (
    DEFAULT_MAX_JOINED,
    KEY_HEADER,
    PREFIX,
    RANKING_PATH,
    VALUATION_PATH,
    AcceptDamage,
    Activate,
    AddMemberTokens,
    AdminCall,
    AlsoRevoke,
    Apply,
    ApplyConfig,
    ClearedTrades,
    CloseOutOrder,
    Command,
    CorrectTrade,
    Halt,
    InstrumentEntry,
    InstrumentList,
    Joining,
    JoiningResult,
    Keys,
    MemberTokens,
    MoveFunds,
    NewsResult,
    OpenJoining,
    OpenOrder,
    OpenOrders,
    ParticipantEntry,
    Participants,
    PastCommands,
    PastNews,
    PublishNews,
    Quarantine,
    Ranking,
    RecordPage,
    RemoveSession,
    Result,
    RevokeToken,
    Sessions,
    SessionSettings,
    SetLeaderboard,
    SetPassword,
    SetPhase,
    Settle,
    Streams,
    TokenResult,
    Tokens,
    Valuation,
    VenueEntities,
)
from ordinal.api.errors import TEMPORARY_CODES, ApiError, Error
from ordinal.api.time_limits import PAGE_TIMEOUT_S, QUERY_TIMEOUT_S
from ordinal.client.http import HttpRequest, MisconfiguredError, NotSentError, format_target
from ordinal.client.operator_http import open_http

_ORDERS_PER_PAGE = 10_000
_WAIT_S = 10
"""How long the venue may wait for a record."""
_PAGE_PATH = "/streams/{partition}/records"
_PAGE_TIMEOUT_S = _WAIT_S + PAGE_TIMEOUT_S + 5
_TIMEOUT_S = QUERY_TIMEOUT_S + 60
"""After its queries, a command must still be published and applied."""
_FIRST_RETRY_S, _LAST_RETRY_S = 0.05, 1.0
_PATIENCE_S = 120
"""Outlasts a restart of the venue, and a leader election."""


class AdminClient:
    """Runs operator commands. Create it with `connect_admin`. Tasks may share one client.

    Every method raises ApiError if its request fails, and only `follow` and `follow_pages` retry. `why` is the reason
    that the log records with a command. Prices and quantities are decimal text.

    A `set_` method adds an entity or replaces all of its settings. With `only_new`, it fails if the name is taken.
    A key at its default counts as omitted, so loosening a risk control to its default needs `confirm`.

    A `change_` method sends a JSON merge patch, which the venue applies to the entity as it is then. None resets a key,
    or removes an entry of a map. A map is merged, unless `replace` names it.
    """

    def __init__(self, send: Callable[[AdminCall], Awaitable[bytes]], idempotency_key: str = "") -> None:
        self.send = send
        self._key = idempotency_key

    def with_key(self, idempotency_key: str) -> AdminClient:
        """Return a client for one command. Repeating that command with the same key returns its first outcome."""
        return AdminClient(self.send, idempotency_key)

    # --- entities

    async def set_instrument(
        self, instrument: Instrument, why: str = "", only_new: bool = False, confirm: bool = False
    ) -> Result:
        """List an instrument, or replace its settings. A new tick, lot or partition needs a halt."""
        return await self._put(Result, "/instruments/{symbol}", instrument, {"why": why}, only_new, confirm)

    async def set_participant(
        self,
        participant: Participant,
        why: str = "",
        only_new: bool = False,
        confirm: bool = False,
        allow_overdraft: bool = False,
    ) -> Result:
        """Add a participant, or replace its settings. `allow_overdraft` may drop a credit line that is in use."""
        extra: Keys = {"why": why} | ({"allow_overdraft": True} if allow_overdraft else {})
        return await self._put(Result, "/participants/{name}", participant, extra, only_new, confirm)

    async def set_account(self, account: Account, why: str = "") -> Result:
        """Reserve a value of Account(1) for one participant. This is not a ledger account."""
        return await self._put(Result, "/accounts/{name}", account, {"why": why}, only_new=False, confirm=False)

    async def set_session(
        self,
        session: Session,
        password: str | None = None,
        why: str = "",
        only_new: bool = False,
        confirm: bool = False,
    ) -> Result:
        """Add a FIX session, or replace its settings. A new one needs a password."""
        extra = {"why": why, "password": password}
        return await self._put(Result, "/sessions/{comp_id}", session, extra, only_new, confirm)

    async def set_token(
        self, token: Token, why: str = "", only_new: bool = False, confirm: bool = False, own_references: bool = False
    ) -> TokenResult:
        """Create a token and return its secret, or change its role.

        A new token that can move funds shares its ledger references, unless `own_references` is set.
        """
        if own_references and token.shared_references:
            raise ValueError("own_references: not allowed for a token with shared_references; omit one")
        extra: Keys = {"why": why} | ({"shared_references": False} if own_references else {})
        return await self._put(TokenResult, "/tokens/{name}", token, extra, only_new, confirm)

    async def add_participant(self, name: str, keys: Keys, why: str = "") -> Result:
        """Add a participant with these keys of its config table. Fails with `conflict` if the name is taken."""
        parameters = {"name": name, "only_new": "true"}
        body = msgspec.json.encode({"why": why} | keys)
        call = AdminCall("PUT", f"{PREFIX}/participants/{{name}}", parameters, body, self._key)
        return msgspec.json.decode(await self.send(call), type=Result)

    async def change_instrument(
        self, symbol: str, patch: Keys, why: str = "", replace: Iterable[str] = (), confirm: bool = False
    ) -> Result:
        """Change some keys of a listed instrument. A new description or name of a contract in use needs `confirm`."""
        patch = patch | ({"confirm": True} if confirm else {})
        return await self._patch("/instruments/{symbol}", patch, why, replace, symbol=symbol)

    async def change_participant(self, name: str, patch: Keys, why: str = "", replace: Iterable[str] = ()) -> Result:
        """Change some keys of a participant."""
        return await self._patch("/participants/{name}", patch, why, replace, name=name)

    async def change_session(
        self, comp_id: str, patch: Keys, why: str = "", replace: Iterable[str] = (), confirm: bool = False
    ) -> Result:
        """Change some keys of a FIX session. A change that takes reports away from a drop copy needs `confirm`."""
        patch = patch | ({"confirm": True} if confirm else {})
        return await self._patch("/sessions/{comp_id}", patch, why, replace, comp_id=comp_id)

    async def add_member_tokens(self, participants: Iterable[str] = (), why: str = "") -> MemberTokens:
        """Create a trader's token for each participant that has none: of the named ones, or else of all."""
        body = msgspec.json.encode(AddMemberTokens(participants=tuple(participants), why=why))
        call = AdminCall("POST", f"{PREFIX}/member-tokens", {}, body, self._key)
        return msgspec.json.decode(await self.send(call), type=MemberTokens)

    async def revoke_token(self, name: str, why: str = "", also_revoke: AlsoRevoke | None = None) -> Result:
        """Revoke a token by its name. It stops working at once, also on open connections.

        If it has created or changed staff tokens, `also_revoke` must say which go too: "staff", "all" or "none".
        Otherwise the token is revoked, and ApiError with the code `confirmation_required` lists the others.
        """
        return await self._post("/tokens/{name}/revoke", RevokeToken(why=why, also_revoke=also_revoke), name=name)

    async def apply(self, entities: Apply) -> Result:
        """Add and change many entities: all of them or none."""
        return await self._post("/apply", entities)

    async def apply_config(self, files: ApplyConfig) -> Result:
        """Apply the edits of the venue's whole config and its credentials file, including deletions."""
        return await self._post("/apply-config", files)

    async def delist(self, symbol: str, why: str = "") -> Result:
        """Delist a halted instrument, and cancel its orders."""
        return await self._post("/instruments/{symbol}/delist", Command(why=why), symbol=symbol)

    async def settle(
        self,
        symbol: str,
        price: str,
        why: str = "",
        again: bool = False,
        allow_overdraft: bool = False,
        after_s: int = 0,
        confirm: bool = False,
    ) -> Result:
        """Cancel a cash-settled instrument's orders, convert its positions to cash at `price`, and delist it.

        With `after_s`, end trading and announce the price now, and pay that many seconds later. The default is the
        contract's `min_settlement_delay_s`. Paying at once needs `confirm`, unless the contract has closed, no other
        price is announced and payments are not held.
        """
        body = Settle(
            price=price, why=why, again=again, allow_overdraft=allow_overdraft, after_s=after_s, confirm=confirm
        )
        return await self._post("/instruments/{symbol}/settle", body, symbol=symbol)

    async def withdraw_result(self, symbol: str, why: str = "") -> Result:
        """Withdraw a contract's announced result before it is paid. The contract is halted, unless it has closed."""
        return await self._post("/instruments/{symbol}/withdraw-result", Command(why=why), symbol=symbol)

    async def control_session(
        self,
        comp_id: str,
        action: Literal["remove", "disable", "enable", "reset"],
        why: str = "",
        confirm: bool = False,
    ) -> Result:
        """Remove, disable or enable a FIX session, or reset its sequence numbers.

        Only the removal of a drop copy needs `confirm`.
        """
        body = RemoveSession(why=why, confirm=confirm) if action == "remove" else Command(why=why)
        return await self._post(f"/sessions/{{comp_id}}/{action}", body, comp_id=comp_id)

    async def change_password(self, comp_id: str, password: str, why: str = "") -> Result:
        """Change a FIX session's password, and log its client out."""
        return await self._post(
            "/sessions/{comp_id}/password", SetPassword(password=password, why=why), comp_id=comp_id
        )

    async def set_leaderboard(self, public: bool, participants: Iterable[str] = (), why: str = "") -> Result:
        """Show or hide participants on the public leaderboard: the named ones, or else all."""
        body = SetLeaderboard(public=public, participants=tuple(participants), why=why)
        return await self._post("/leaderboard", body)

    # --- joining

    async def open_joining(
        self,
        participant: Keys,
        code: str | None = None,
        max_participants: int = DEFAULT_MAX_JOINED,
        why: str = "",
        confirm: bool = False,
    ) -> JoiningResult:
        """Let anyone who has the code become a participant with these keys. The result has the code."""
        body = OpenJoining(
            participant=participant, code=code, max_participants=max_participants, why=why, confirm=confirm
        )
        call = AdminCall("POST", f"{PREFIX}/joining/open", {}, msgspec.json.encode(body), self._key)
        return msgspec.json.decode(await self.send(call), type=JoiningResult)

    async def close_joining(self, why: str = "") -> Result:
        """Admit nobody else. Those who have joined keep their tokens."""
        return await self._post("/joining/close", Command(why=why))

    async def get_joining(self) -> Joining:
        """Return whether joining is open, and if so its code and its terms."""
        return await self._get(Joining, "/joining")

    # --- the market

    async def halt(self, symbol: str, why: str = "", by: str = "") -> Result:
        """Halt an instrument, and withdraw any announced result. The public sees `why`, but not the name `by`."""
        body = Halt(why=why, by=by)
        return await self._post("/instruments/{symbol}/halt", body, symbol=symbol)

    async def resume(self, symbol: str, why: str = "") -> Result:
        """Resume a halted instrument, in the phase that the schedule has now."""
        return await self._post("/instruments/{symbol}/resume", Command(why=why), symbol=symbol)

    async def set_phase(self, phase: SetPhase) -> Result:
        """Set the trading phase of some or all instruments, until the schedule's next transition."""
        return await self._post("/phase", phase)

    async def cancel(self, order_id: str, why: str = "") -> Result:
        """Cancel an order on behalf of its member."""
        return await self._post("/orders/{order_id}/cancel", Command(why=why), order_id=order_id)

    async def bust(self, trade_id: str, why: str = "", allow_overdraft: bool = False) -> Result:
        """Bust a trade, and reverse it with its fees. If that would overdraw a member, it needs `allow_overdraft`."""
        body = MoveFunds(why=why, allow_overdraft=allow_overdraft)
        return await self._post("/trades/{trade_id}/bust", body, trade_id=trade_id)

    async def correct(self, trade_id: str, correction: CorrectTrade) -> Result:
        """Correct a trade's price, or lower its quantity."""
        return await self._post("/trades/{trade_id}/correct", correction, trade_id=trade_id)

    async def set_kill_switch(
        self, scope: Literal["session", "participant", "venue"], name: str = "", active: bool = True, why: str = ""
    ) -> Result:
        """Activate or lift the kill switch of a session, a participant or the venue, which has no `name`."""
        action, command = "kill" if active else "unkill", Command(why=why)
        if scope == "session":
            return await self._post(f"/sessions/{{comp_id}}/{action}", command, comp_id=name)
        if scope == "participant":
            return await self._post(f"/participants/{{name}}/{action}", command, name=name)
        return await self._post(f"/venue/{action}", command)

    async def publish_news(
        self, headline: str, text: str = "", participants: Iterable[str] | None = None
    ) -> NewsResult:
        """Send a news item to these participants or, without any argument for them, to all and to the public."""
        if isinstance(participants, str):  # its letters could be the names of others
            participants = [participants]
        body = PublishNews(
            headline=headline, text=text, participants=None if participants is None else (*participants,)
        )
        call = AdminCall("POST", f"{PREFIX}/news", {}, msgspec.json.encode(body), self._key)
        return msgspec.json.decode(await self.send(call), type=NewsResult)

    # --- recovery

    async def quarantine(self, record: Quarantine) -> Result:
        """Make a decoder skip a record that crashes it."""
        return await self._post("/quarantine", record)

    async def reset_budgets(self, participant: str, why: str = "") -> Result:
        """Start a participant's credit budgets afresh, and end their suspension. Its open orders are canceled."""
        return await self._post("/participants/{name}/reset-budgets", Command(why=why), name=participant)

    async def close_out(self, participant: str, order: CloseOutOrder) -> Result:
        """Reduce an overdrawn member's position with an IOC order."""
        return await self._post("/participants/{name}/close-out", order, name=participant)

    async def activate(self, activation: Activate) -> Result:
        """Switch a decoder to the version that the service's own process has loaded."""
        return await self._post("/activate", activation)

    async def accept_clock(self, why: str) -> Result:
        """Set venue time to the system clock, after a wrong clock has been corrected."""
        return await self._post("/accept-clock", Command(why=why))

    async def accept_damage(self, file: str, why: str) -> Result:
        """Accept the loss of the damaged records in a log segment on the venue's machine."""
        return await self._post("/accept-damage", AcceptDamage(file=file, why=why))

    # --- lists

    async def dump_config(self) -> VenueEntities:
        """Return the venue's instruments, participants and other entities, as the tables of a config file."""
        return await self._get(VenueEntities, "/config")

    async def get_instrument(self, symbol: str) -> InstrumentEntry:
        """Return the settings of a listed instrument."""
        return await self._get(InstrumentEntry, "/instruments/{symbol}", symbol=symbol)

    async def get_participant(self, name: str) -> ParticipantEntry:
        """Return a participant's settings."""
        return await self._get(ParticipantEntry, "/participants/{name}", name=name)

    async def get_session(self, comp_id: str) -> SessionSettings:
        """Return the settings of a FIX session."""
        return await self._get(SessionSettings, "/sessions/{comp_id}", comp_id=comp_id)

    async def list_instruments(self) -> InstrumentList:
        """Return the listed instruments with their settings, and the symbols that were delisted."""
        return await self._get(InstrumentList, "/instruments")

    async def list_participants(self) -> Participants:
        """Return all participants with their settings."""
        return await self._get(Participants, "/participants")

    async def list_sessions(self) -> Sessions:
        """Return the FIX sessions with their stored sequence numbers."""
        return await self._get(Sessions, "/sessions")

    async def list_news(self, limit: int = 100) -> PastNews:
        """Return the latest news items with their authors and recipients, newest first."""
        return await self._get(PastNews, "/news", limit=str(limit))

    async def list_tokens(self) -> Tokens:
        """Return the tokens that are not revoked."""
        return await self._get(Tokens, "/tokens")

    async def list_orders(self, participant: str = "", symbol: str = "", limit: int | None = 1_000) -> OpenOrders:
        """Return the first `limit` open orders, optionally of one participant or instrument.

        None returns all, sorted by `order_id`. That can take several requests, and then includes at least every order
        that stays open meanwhile.
        """
        query = {"participant": participant, "symbol": symbol}
        if limit is not None:
            return await self._get(OpenOrders, "/orders", **query, limit=str(limit))
        orders: list[OpenOrder] = []
        while True:
            after = orders[-1].order_id if orders else "0"  # sorts before every OrderID
            page = await self._get(OpenOrders, "/orders", **query, after=after, limit=str(_ORDERS_PER_PAGE))
            orders += page.orders
            if len(page.orders) < _ORDERS_PER_PAGE:
                return OpenOrders(orders, len(orders))

    async def list_trades(self, cursor: int = 0, partition: str = DEFAULT_SYMBOL_PARTITION) -> ClearedTrades:
        """Return a page of a symbol partition's trades with both participants, oldest first. It needs a ledger."""
        return await self._get(ClearedTrades, "/trades", partition=partition, cursor=str(cursor))

    async def list_commands(self, limit: int = 100) -> PastCommands:
        """Return the latest operator commands with their authors and reasons, newest first."""
        return await self._get(PastCommands, "/commands", limit=str(limit))

    async def get_valuation(self, participant: str) -> Valuation:
        """Return a member's positions at the current marks, with its equity and PnL."""
        call = AdminCall("GET", VALUATION_PATH, {"participant": participant})
        return msgspec.json.decode(await self.send(call), type=Valuation)

    async def get_ranking(self, search: str = "", offset: int = 0, limit: int = 100) -> Ranking:
        """Return the members by PnL, optionally only those with `search` in their names."""
        call = AdminCall("GET", RANKING_PATH, {"search": search, "offset": str(offset), "limit": str(limit)})
        return msgspec.json.decode(await self.send(call), type=Ranking)

    # --- streams

    async def list_streams(self) -> Streams:
        """Return the partitions, streams and projections that `follow` can read."""
        return await self._get(Streams, "/streams")

    async def follow(
        self,
        partition: str,
        stream: str | None = None,
        start: int = 0,
        last_time: UtcNs | None = None,
        patience_s: float = _PATIENCE_S,
    ) -> AsyncGenerator[dict[str, Any]]:
        """Yield each durable record from position `start` on once, as `ordinal tail --json` prints it, without end.

        To continue after a record, pass its `position` plus one as `start`, and its `sequencing_time` as `last_time`.
        An error that can pass, as during a restart or a failover, is raised only once it has lasted for `patience_s`.
        Any other is raised at once, such as `history_removed`, `position_lost` and `unauthorized`.
        """
        async with aclosing(self.follow_pages(partition, stream, start, last_time, patience_s)) as pages:
            async for page in pages:
                for record in page.records:
                    yield record

    async def follow_pages(
        self,
        partition: str,
        stream: str | None = None,
        start: int = 0,
        last_time: UtcNs | None = None,
        patience_s: float = _PATIENCE_S,
        end: int | None = None,
        as_text: bool = False,
    ) -> AsyncGenerator[RecordPage]:
        """Do what `follow` does, but yield whole pages, also empty ones, and stop at position `end`."""
        fixed = {"partition": partition, "stream": stream, "to": end, "wait_s": _WAIT_S, "as_text": as_text or None}
        while True:
            values = fixed | {"from": start, "last_time": last_time}
            page = await self._fetch_page({key: str(it) for key, it in values.items() if it is not None}, patience_s)
            start, last_time = page.next, page.last_time
            yield page
            if end is not None and start >= end:
                return

    async def _fetch_page(self, parameters: dict[str, str], patience_s: float) -> RecordPage:
        give_up_at, pause_s = time.monotonic() + patience_s, _FIRST_RETRY_S
        while True:
            try:
                return await self._get(RecordPage, _PAGE_PATH, **parameters)
            except ApiError as error:
                failure = error
            can_pass = failure.code in TEMPORARY_CODES and not isinstance(failure.__cause__, MisconfiguredError)
            if not can_pass or time.monotonic() >= give_up_at:
                raise failure
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, _LAST_RETRY_S)

    async def _get[Response](self, schema: type[Response], path: str, **parameters: str) -> Response:
        content = await self.send(AdminCall("GET", PREFIX + path, parameters))
        try:
            return msgspec.json.decode(content, type=schema)
        except msgspec.ValidationError:  # entities reject unknown keys, but a later release may have added some
            return msgspec.convert(_drop_unknown_keys(msgspec.json.decode(content), type_info(schema)), schema)

    async def _post(self, path: str, body: Command, **parameters: str) -> Result:
        call = AdminCall("POST", PREFIX + path, parameters, msgspec.json.encode(body), self._key)
        return msgspec.json.decode(await self.send(call), type=Result)

    async def _put[Response](
        self, schema: type[Response], path: str, entity: Table, extra: Keys, only_new: bool, confirm: bool
    ) -> Response:
        name = path.partition("{")[2].removesuffix("}")
        parameters = {name: getattr(entity, name), "only_new": str(only_new).lower()}
        body = msgspec.json.encode(msgspec.to_builtins(entity) | extra | ({"confirm": True} if confirm else {}))
        call = AdminCall("PUT", PREFIX + path, parameters, body, self._key)
        return msgspec.json.decode(await self.send(call), type=schema)

    async def _patch(self, path: str, patch: Keys, why: str, replace: Iterable[str], **parameters: str) -> Result:
        parameters |= {"replace": keys} if (keys := ",".join(replace)) else {}
        call = AdminCall("PATCH", PREFIX + path, parameters, msgspec.json.encode({"why": why} | patch), self._key)
        return msgspec.json.decode(await self.send(call), type=Result)


def _drop_unknown_keys(value: object, schema: Type) -> object:
    """Return decoded JSON without the keys that its schema lacks, at any depth."""
    match value, schema:
        case dict() as keys, StructType(fields=fields):
            return {it.name: _drop_unknown_keys(keys[it.name], it.type) for it in fields if it.name in keys}
        case list() as items, CollectionType(item_type=item_type):
            return [_drop_unknown_keys(item, item_type) for item in items]
        case _, UnionType(types=alternatives):
            return reduce(_drop_unknown_keys, alternatives, value)
        case _, Metadata(type=annotated):
            return _drop_unknown_keys(value, annotated)
    return value


@asynccontextmanager
async def connect_admin(
    address: str | Path | Sequence[str],
    token: str = "",
    tls: ssl.SSLContext | None = None,
    timeout_s: float = _TIMEOUT_S,
) -> AsyncIterator[AdminClient]:
    """Yield a client for a URL such as `https://host:9080`, or for the path of the service's Unix socket.

        async with connect_admin("http://127.0.0.1:9080", "demo") as admin:
            await admin.halt("ALFA", why="news pending")

    With the URLs of several nodes, the client turns to the next one after a request that a node could not serve.
    `tls` replaces the system's certificate authorities. The default `timeout_s` outlasts the venue's own time limits.
    It counts only the time in which a request makes no progress.
    """
    addresses: deque[str | Path] = deque([address] if isinstance(address, str | Path) else address)
    if not addresses:
        raise ValueError("address: the list is empty; give at least one URL")
    for each in addresses:
        check_scheme(str(each), tls)

    async def send(call: AdminCall) -> bytes:
        current = addresses[0]
        try:
            return await send_to(current, call)
        except (ApiError, asyncio.CancelledError) as error:  # a caller's timeout cancels the request
            if addresses[0] == current and (not isinstance(error, ApiError) or error.code in TEMPORARY_CODES):
                addresses.rotate(-1)
            raise

    async def send_to(address: str | Path, call: AdminCall) -> bytes:
        url = socket_url if isinstance(address, Path) else address.rstrip("/")
        headers = {KEY_HEADER: call.idempotency_key} if call.idempotency_key else {}
        request = HttpRequest(call.method, url + format_target(call.path, call.parameters), call.body, None, headers)
        limit_s = timeout_s
        if call.path == PREFIX + _PAGE_PATH:  # a consumer asks all the time, and `follow` retries
            request.keeps_connection = True
            limit_s = min(timeout_s, _PAGE_TIMEOUT_S)
        try:
            async with limit_time(limit_s, request.get_progress):
                status, content = await http.send(request)
            if status == 200:
                return content
            failure = msgspec.json.decode(content, type=Error)
        except NotSentError as error:
            raise ApiError("unreachable", f"{address}: {reason_of(error)}") from error
        except (OSError, msgspec.DecodeError) as error:  # a proxy's error page is not JSON
            code = "outcome_unknown" if call.body else "unreachable"
            raise ApiError(code, f"{address}: no valid response: {reason_of(error)}") from error
        raise ApiError(failure.code, failure.message)

    async with open_http(addresses[0], token, tls) as (http, socket_url):
        yield AdminClient(send)
