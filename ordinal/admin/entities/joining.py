"""Lets people join the venue with a code: the operator's routes, and the plan that admits the applicants.

Docstrings of handlers appear in the OpenAPI document. The errors of a join are sentences for the person who joins.

The code is stored in plain text, because a hash of so few characters would be reversed in seconds. The number of joins
is limited, but their rate is not. A whole class often shares one address, so with a rate limit, one person could lock
the others out.
"""

import hmac
import re
import secrets
import unicodedata
from collections.abc import Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import asdict

from exchange.records.authors import Origin
from exchange.records.partitions import COMMAND
from exchange.records.tables import InvalidKeysError, Problem, not_allowed
from exchange.records.trading.additions import check_additions
from exchange.records.trading.entities import Participant, Token
from exchange.records.trading.reference_data import (
    JoiningClosed,
    JoiningOpened,
    ParticipantJoined,
    RefdataRecord,
)
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of
from exchange.telemetry.log import logger
from ordinal.admin.attribution import encode_checked
from ordinal.admin.context import Context, wait_for_tokens
from ordinal.admin.entities.entity_routes import claim_log, claim_venue, publish_plan
from ordinal.admin.entities.updates import UpdateReader
from ordinal.admin.plans.display_names import TakenNames
from ordinal.admin.plans.plan import Wanted
from ordinal.api.admin_messages import PREFIX, Command, Joining, JoiningResult, Keys, OpenJoining, Result
from ordinal.api.errors import ApiError
from ordinal.api.schemas import Request
from ordinal.config.entity_checks import Entities, check_entities
from ordinal.errors import CommandError
from ordinal.http.routes import Route

log = logger()

JOINING = Origin.JOINING.value
"""The author (`who`) of a join's records. Their `why` names the operator who has opened joining."""
WRONG_CODE = "This code is wrong. Check it and try again."

_ALPHABET = "ABCDEFGHJKMNPQRSTUVWXYZ23456789"
"""The characters of a generated code. Those that are easily misread, such as O and 0, are left out."""
_RANDOM_CHARACTERS = 8
_CODE = re.compile("[A-Z0-9]{6,32}")
_PLACEHOLDER = "joining"
"""The name of the template participant, which holds the settings that each new participant gets."""
_OWN_KEYS = ("name", "display_name")


class Applicant(NamedTuple):
    """Someone who wants to join. `code` and `name` are normalized."""

    code: str
    name: str
    token_hash: str


def normalize_code(text: str) -> str:
    """Return a join code in upper case, without spaces and hyphens."""
    return "".join(unicodedata.normalize("NFKC", text).replace("-", "").split()).upper()


def generate_code(length: int = _RANDOM_CHARACTERS) -> str:
    """Return random capitals and digits that are easy to read out."""
    return "".join(secrets.choice(_ALPHABET) for _ in range(length))


def _count_joined(state: VenueState) -> int:
    """Count the places that are taken. An operator frees one by removing the participant's display name."""
    return len(state.joined.intersection(state.display_names))


def check_code(state: VenueState, code: str) -> JoiningOpened:
    """Return the terms of joining. Raise ApiError unless it is open with this code."""
    if state.joining is None:
        raise ApiError("forbidden", "Joining is closed. Ask the organizer to open it.")
    if state.safe_mode is not None:  # safe mode may have begun while the join waited
        raise ApiError("safe_mode", "The venue is in safe mode. Try again when the organizer has ended that.")
    if not hmac.compare_digest(code.encode(), state.joining.join_code.encode()):
        raise ApiError("unauthorized", WRONG_CODE)
    return state.joining


class Places:
    """The names that are taken and the places that are left, as of one state of the venue."""

    def __init__(self, state: VenueState) -> None:
        self._names = TakenNames(state)
        self._left = 0 if state.joining is None else state.joining.max_participants - _count_joined(state)
        self._tokens = state.tokens

    def check(self, name: str) -> None:
        """Raise ApiError unless someone can join under a display name."""
        if self._left <= 0:
            raise ApiError("forbidden", "All places are taken. Ask the organizer to make room.")
        if self._names.find_owner(name) is not None:
            raise ApiError("conflict", "This name is taken, or looks like one that is. Add an initial or a number.")

    def take(self, name: str) -> str:
        """Take a place for the display name `name`, and return a name for the new participant and its token.

        The returned name is random, so that nobody can create a ledger account or a display name in advance to collide
        with it. Raises ApiError.
        """
        self.check(name)
        participant = ""
        while not participant or participant in self._tokens or self._names.find_owner(participant) is not None:
            participant = f"P-{generate_code()}"
        self._names.plan(participant, name)
        self._left -= 1
        return participant


async def admit(context: Context, applicants: Sequence[Applicant]) -> list[str | ApiError]:
    """Add a participant and a token for each applicant, all in one plan.

    Return, for each applicant, the participant's name or the error that has refused it. Raises CommandError, LogError
    or InvalidKeysError if the plan fails as a whole.
    """
    async with claim_venue(context) as peer:
        state = context.writer.log.state
        places, outcomes = Places(state), list[str | ApiError]()
        admitted: dict[str, Applicant] = {}
        for applicant in applicants:
            try:
                if (earlier := find_earlier_join(state, applicant.token_hash)) is None:
                    check_code(state, applicant.code)
                    admitted[earlier := places.take(applicant.name)] = applicant
                outcomes.append(earlier)
            except ApiError as error:
                outcomes.append(error)
        if not admitted:
            return outcomes
        await context.writer.commit(peer, await _plan_joins(context, admitted))
        try:
            await publish_plan(context, peer, ())
            await wait_for_tokens(peer, context.writer.log.end)
        except (CommandError, ConnectionError, TimeoutError) as error:  # the joins are committed, so they must succeed
            log.warning("joins not yet in effect everywhere", reason=reason_of(error))
    return outcomes


def find_earlier_join(state: VenueState, token_hash: str) -> str | None:
    """Return the participant that a join with this token has added. Raise ApiError if the token has been revoked."""
    if token_hash not in state.token_hashes:
        return None
    token = state.index_tokens().get(token_hash)
    if token is None or token.participant is None:
        raise ApiError("conflict", "The organizer has ended your access under this name. Ask them, or use another.")
    return token.participant


async def _plan_joins(context: Context, admitted: dict[str, Applicant]) -> list[RefdataRecord]:
    state = context.writer.log.state
    assert state.joining is not None
    # Read the template again, because a start may have changed the venue's defaults for participants since it was
    # stored.
    keys, reader = msgspec.to_builtins(state.joining.participant), UpdateReader(state, context.venue.facts)
    tables = (keys | {"name": name, "display_name": it.name} for name, it in admitted.items())
    participants = reader.read(Participant, tables)
    if reader.problems:
        raise InvalidKeysError(reader.problems)
    tokens = tuple(Token(name=name, role="trader", participant=name) for name in admitted)
    hashes = {name: it.token_hash for name, it in admitted.items()}
    why = f"opened by {state.joining.who}"
    wanted = Wanted(Entities(participants=participants, tokens=tokens), token_hashes=hashes)
    plan = await context.writer.plan(wanted, JOINING, why)
    return [*plan.records, *(ParticipantJoined(name, JOINING, why) for name in admitted)]


def _read_keys(context: Context, body: OpenJoining) -> Participant:
    """Return the template for new participants. Raises InvalidKeysError, or ApiError if it needs `confirm`."""
    state, facts = context.writer.log.state, context.venue.facts
    if own := [key for key in _OWN_KEYS if key in body.participant]:
        raise InvalidKeysError(Problem(f"participant.{key}", "is set by each join; omit it") for key in own)
    # Turn the credit check on by default. Otherwise anyone who has the code could trade without limit.
    default: Keys = {"credit_check": True} if facts.has_ledger and facts.supports_credit else {}
    reader, old = UpdateReader(state, facts), None if state.joining is None else state.joining.participant
    new = reader.read_one(Participant, "participant", old, default | body.participant | {"name": _PLACEHOLDER})
    if new is None:
        raise InvalidKeysError(reader.problems)
    if problems := check_entities(state, Entities(participants=(new,)), facts):
        raise InvalidKeysError(it._replace(key=it.key.replace(f"[{_PLACEHOLDER}]", "")) for it in problems)
    if reader.loosened and not body.confirm:
        raise ApiError("confirmation_required", str(InvalidKeysError(reader.loosened)))
    return new


async def open_joining(context: Context, parameters: Request, body: OpenJoining) -> JoiningResult:
    """Let anyone who has the code become a participant with a trader's token, or replace the terms of that."""
    code = None if body.code is None else normalize_code(body.code)
    if code is not None and not _CODE.fullmatch(code):
        raise InvalidKeysError(
            [not_allowed("code", body.code, "6 to 32 letters A-Z and digits; omit it for a random one")]
        )
    async with context.connect(COMMAND) as peer:
        state = await claim_log(context, peer)
        code = code or (generate_code() if state.joining is None else state.joining.join_code)
        record = JoiningOpened(_read_keys(context, body), code, body.max_participants, context.who, body.why)
        if problems := list(check_additions("participant", record.participant, state.rules)):
            raise InvalidKeysError(problems)
        encode_checked(record)
        await context.writer.commit(peer, [record])
        warning = await wait_for_tokens(peer, context.writer.log.end)
    places = f"places taken: {_count_joined(context.writer.log.state)} of {body.max_participants}"
    return JoiningResult(f"joining opened{warning}; {places}", ["joining opened"], code)


async def close_joining(context: Context, parameters: Request, body: Command) -> Result:
    """Admit nobody else. Those who have joined keep their tokens."""
    record = JoiningClosed(context.who, body.why)
    encode_checked(record)
    async with context.connect(COMMAND) as peer:
        if (await claim_log(context, peer)).joining is None:
            return Result("nothing to change")
        await context.writer.commit(peer, [record])
        warning = await wait_for_tokens(peer, context.writer.log.end)
    return Result(f"joining closed{warning}", ["joining closed"])


async def get_joining(context: Context, parameters: Request) -> Joining:
    """Return whether joining is open, and if so its code and its terms."""
    state = await context.read_state()
    if (opened := state.joining) is None:
        return Joining(is_open=False, joined=_count_joined(state))
    keys = {key: value for key, value in asdict(opened.participant).items() if key not in _OWN_KEYS}
    return Joining(
        is_open=True,
        joined=_count_joined(state),
        max_participants=opened.max_participants,
        code=opened.join_code,
        participant=keys,
    )


JOINING_ROUTES = (
    # Not served in safe mode: a restored, stolen token could read the code, which would still work after the token is
    # revoked.
    Route("GET", f"{PREFIX}/joining", get_joining, "administrator", in_safe_mode=False),
    Route("POST", f"{PREFIX}/joining/open", open_joining, "administrator"),
    Route("POST", f"{PREFIX}/joining/close", close_joining, "administrator", in_safe_mode=True),
)
