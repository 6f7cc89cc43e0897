"""Creates a session, a token or an instrument when a client first uses it, through the operator service."""

import asyncio
import itertools
import os
import re
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from argon2 import PasswordHasher
from msgspec.structs import replace

from exchange.records.authors import Author, Origin
from exchange.records.trading.entities import NO_IDENTIFIERS, Instrument, Participant, Purpose, Session, Token
from exchange.records.trading.reference_data import SessionSet
from exchange.records.trading.scripts import COUNTERPARTY
from exchange.reference.venue_state import VenueState
from exchange.runtime.files import path_exists, write_private_file
from ordinal.admin.service import OperatorService
from ordinal.api.admin_messages import PREFIX, AdminCall, Apply
from ordinal.api.errors import ApiError
from ordinal.http.tokens import DEMO, hash_token
from ordinal.sandbox.orders.instruments import Description, Instruments, Listing, Use, build_alias
from ordinal.sandbox.wire import from_wire_text

MAX_SESSIONS = 500
PASSWORD_HASH = PasswordHasher(time_cost=1, memory_cost=8, parallelism=1).hash(DEMO, salt=b"sandbox-salt")
"""The hash of the password that the proxy sends for every client. It protects nothing, so its cost is minimal."""

_ANY_PRECISION = {"tick": "0.000000001", "lot": "0.00000001", "largest_order": "90000000000"}
_TITLE_LENGTH = 128
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,31}")
_NAME_LENGTH = 27
"""The length to which a name is cut before it gets a suffix such as `.2`. A name may have 32 characters."""


class Identity(NamedTuple):
    """The key of a client's session: the purpose of the port, and the version and IDs in the client's Logon."""

    purpose: Purpose
    begin_string: str
    sender_comp_id: str
    target_comp_id: str
    sub_ids: tuple[str, ...] | None = None
    """The values of SUB_ID_TAGS. They are None in the file of release 1.0, and then match any."""


class FirstUse:
    """Maps clients and their symbols to names at the venue, and creates what is missing.

    `file` stores the clients across restarts, and `instruments.jsonl` beside it stores the instruments.
    """

    def __init__(self, operator: OperatorService, file: Path, dialect: str) -> None:
        self.dialect = dialect
        self._listings_file = file.with_name("instruments.jsonl")
        self.instruments = Instruments(_read_listings(self._listings_file), self._store_listing)
        self._operator = operator
        self._file = file
        self._turn = asyncio.Lock()
        self._is_closed = False
        self._listed: set[str] = set()
        """The symbols that the venue is known to have."""
        stored = msgspec.json.decode(file.read_bytes(), type=dict[str, Identity]) if path_exists(file) else {}
        self.names = {identity: name for name, identity in stored.items()}
        self.versions = {name.encode(): identity.begin_string.encode() for name, identity in stored.items()}
        """The BeginString(8) of each session."""

    async def close(self) -> None:
        """Wait for any change in progress, and refuse later ones, which could end up in the venue after a reset."""
        async with self._turn:
            self._is_closed = True

    @asynccontextmanager
    async def _take_turn(self) -> AsyncIterator[None]:
        async with self._turn:
            if self._is_closed:
                raise ApiError("not_ready", "the sandbox is stopping or starting again; retry")
            yield

    async def open_sessions(self, clients: Mapping[Identity, str]) -> None:
        """Create the sessions of clients, with the given names if they are free. Raises ApiError or CommandError."""
        async with self._take_turn():
            state = await self._operator.read_state()
            for record in state.instruments.values():  # release 1.0 kept its aliases only here
                instrument = record.instrument
                if instrument.name is not None and instrument.symbol == build_alias(instrument.name):
                    self.instruments.resolve(Description(instrument.name.encode("latin-1", "replace")), Use.REFER)
            sessions: dict[str, Session] = {}
            for identity, wanted in clients.items():
                name = self._find_name(identity) or self._choose_name(state, identity, wanted)
                if name not in state.sessions and len(state.sessions.keys() | sessions) >= MAX_SESSIONS:
                    raise ApiError("too_large", f"the sandbox has {MAX_SESSIONS} sessions; reset it")
                self.names[identity] = name
                self.versions[name.encode()] = identity.begin_string.encode()
                sessions[name] = _describe_session(state, identity, name, self.dialect)
            sessions |= {it.comp_id: it for it in self._widen_drop_copies(state, sessions)}
            write_private_file(self._file, msgspec.json.encode({it: key for key, it in self.names.items()}).decode())
            if changed := [it for it in sessions.values() if not _is_current(state, it)]:
                new = dict.fromkeys(it.participant for it in changed if it.participant not in state.participants)
                await self._apply(participant=[Participant(name=name) for name in new], session=changed)

    async def open_token(self, secret: str) -> None:
        """Create a trader's token, unless the secret is or was in use. Raises ApiError or CommandError.

        The token and its participant are named after the secret if that is a valid, free name. Otherwise they are named
        after its hash, which also avoids showing a long secret that may be a real one.
        """
        async with self._take_turn():
            state, token_hash = await self._operator.read_state(), hash_token(secret)
            if token_hash in state.token_hashes:
                return
            if secret == COUNTERPARTY:
                raise ApiError("forbidden", f"token {secret}: that is the sandbox's counterparty; use any other token")
            if len(state.sessions) >= MAX_SESSIONS:
                raise ApiError("too_large", f"the sandbox has {MAX_SESSIONS} sessions and tokens; reset it")
            name = secret if _NAME.fullmatch(secret) and secret not in state.tokens else f"BOT-{token_hash[:12]}"
            if name not in state.participants:
                drop_copies = self._widen_drop_copies(state, {}, name)
                await self._apply(participant=[Participant(name=name)], session=drop_copies)
            token = Token(name=name, role="trader", participant=name)
            await self._operator.add_known_token(Origin.SANDBOX.value, token, secret, "first use")

    def _find_name(self, identity: Identity) -> str | None:
        return self.names.get(identity) or self.names.pop(identity._replace(sub_ids=None), None)

    def _choose_name(self, state: VenueState, identity: Identity, wanted: str) -> str:
        """Return the wanted name if possible. Another client with the same one gets a suffix, as in `ACME.2`."""
        base = re.sub(r"[^A-Za-z0-9_.-]", "_", wanted).lstrip("_.-") or "CLIENT"
        taken = {COUNTERPARTY, *self.names.values()}
        taken |= {name for name, record in state.sessions.items() if record.session.purpose != identity.purpose}
        suffixed = (f"{base[:_NAME_LENGTH]}.{number}" for number in itertools.count(2))
        return next(name for name in itertools.chain([base[:32]], suffixed) if name not in taken)

    def _widen_drop_copies(self, state: VenueState, newest: dict[str, Session], *others: str) -> list[Session]:
        """Return the drop copies that were created on first use, with their scope set to all trading participants."""
        sessions = {name: record.session for name, record in state.sessions.items()} | newest
        owners = (it.participant for it in sessions.values() if it.purpose == "order_entry")
        trading = tuple(dict.fromkeys((*owners, *others)))
        own = (
            sessions[name]
            for identity, name in self.names.items()
            if identity.purpose == "drop_copy" and name in sessions
        )
        return [replace(it, scope_participants=trading) for it in own if it.participant == it.comp_id]

    async def open_instruments(self, named: Iterable[tuple[Description, Use]]) -> list[str]:
        """Return the venue's symbol for each instrument, creating any that is new. Raises like `open_sessions`."""
        listings = [self.instruments.resolve(*each) for each in named]
        if new := {listing.symbol: listing for listing in listings if listing.symbol not in self._listed}:
            async with self._take_turn():
                state = await self._operator.read_state()
                if missing := [it for it in new.values() if it.symbol not in state.last_settings]:
                    await self._apply(instrument=[self._describe_instrument(state, listing) for listing in missing])
                self._listed.update(new)
        return [listing.symbol for listing in listings]

    def _describe_instrument(self, state: VenueState, listing: Listing) -> Instrument:
        """Return a new instrument, with the settings of the first instrument that has the same client symbol."""
        name = None if listing.symbol == listing.client_symbol else from_wire_text(listing.client_symbol)
        first = self.instruments.list_siblings(listing)[0]
        if first is not listing:
            name = listing.description.name.replace("|", " ")[:_TITLE_LENGTH]
        if (settings := state.last_settings.get(first.symbol)) is not None:
            return replace(settings, symbol=listing.symbol, name=name, identifiers=NO_IDENTIFIERS)
        return Instrument(symbol=listing.symbol, name=name, **_ANY_PRECISION)  # type: ignore[arg-type]

    def _store_listing(self, listing: Listing) -> None:
        with open(self._listings_file, "ab", opener=partial(os.open, mode=0o600)) as file:
            file.write(b"\n" + msgspec.json.encode(listing))

    async def _apply(self, **tables: object) -> None:
        body = msgspec.convert(msgspec.json.decode(msgspec.json.encode(tables)) | {"why": "first use"}, Apply)
        body = replace(body, password_hashes={table["comp_id"]: PASSWORD_HASH for table in body.session}, confirm=True)
        await self._operator.call(
            Origin.SANDBOX.value, AdminCall("POST", f"{PREFIX}/apply", {}, msgspec.json.encode(body))
        )


def _describe_session(state: VenueState, identity: Identity, name: str, dialect: Any) -> Session:
    """Return a client's session, with the settings of any session that was declared for its SenderCompID."""
    if record := state.sessions.get(name):
        is_own = _is_from_first_use(record) and record.session.participant == name
        # --dialect may have changed at a restart
        return replace(record.session, dialect=dialect) if is_own else record.session
    declared = state.sessions.get(identity.sender_comp_id)
    if declared and declared.session.purpose == identity.purpose and not _is_from_first_use(declared):
        return replace(declared.session, comp_id=name)
    return Session(comp_id=name, participant=name, purpose=identity.purpose, dialect=dialect)


def _is_from_first_use(record: SessionSet) -> bool:
    return Author.decode(record.who).origin is Origin.SANDBOX


def _is_current(state: VenueState, session: Session) -> bool:
    record = state.sessions.get(session.comp_id)
    return record is not None and (record.session, record.password_hash) == (session, PASSWORD_HASH)


def _read_listings(file: Path) -> Iterator[Listing]:
    """Yield the stored listings, oldest first. A listing appears again each time it has changed."""
    if not path_exists(file):
        return
    for line in file.read_bytes().splitlines():
        with suppress(msgspec.DecodeError):  # skip the empty first line, and any line that a crash truncated
            yield msgspec.json.decode(line, type=Listing)
