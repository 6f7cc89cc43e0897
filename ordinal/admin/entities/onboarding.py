"""Limits the role `onboarding`. A sign-up page uses such a token, so it is the likeliest to be stolen.

A thief must not be able to create money or credit, or to reach a member's money. So the role may add only members that
can do nothing until they are funded. It may give such a member only its first token, because a thief could use a second
token to reach the member's later deposits.

The checks are allowlists, so any key that a later release adds is forbidden until it is listed here. The role may not
read anything, so the errors do not list the venue's participants or tokens.
"""

from collections.abc import Iterator

from exchange.records.tables import list_keys, read_table
from exchange.records.trading.entities import Participant, Token
from exchange.reference.venue_state import VenueState
from ordinal.admin.context import Context
from ordinal.admin.credit.overdrafts import read_booked_balances
from ordinal.admin.entities.risk_controls import find_open_order_limit
from ordinal.api.admin_messages import Keys
from ordinal.api.errors import ApiError

_HARMLESS_KEYS = (
    "name",
    "display_name",
    "user_partition",
    "leaderboard",
    "max_notional",
    "max_open_orders",
    "self_trade_prevention",
    "credit_check",
)


def _forbid(key: str, action: str) -> ApiError:
    return ApiError("forbidden", f"{key}: the role onboarding may not {action}; this needs the role administrator")


async def prepare_participant(context: Context, table: Keys, is_confirmed: bool) -> Keys:
    """Return a new participant's table, with `credit_check` on by default.

    Raises ApiError if the request uses `confirm`, or if the participant would take over an existing ledger account.
    This waits for the ledger, so call it before claiming the plan log.
    """
    name = read_table(Participant, {"name": table["name"]}).name
    if is_confirmed:
        raise _forbid(f"participant[{name}]", "use `confirm` or `allow_overdraft`")
    has_account = await read_booked_balances(context, name) is not None
    if has_account and name not in (await context.read_state()).participants:
        code = "already_exists" if context.creates_only else "conflict"
        raise ApiError(code, f"participant[{name}]: the ledger has an account of this name; choose a new name")
    return {"credit_check": True} | table


def check_participant(state: VenueState, new: Participant) -> None:
    """Raise ApiError unless a participant is new or unchanged, credit-checked, and without funds or privileges."""
    key = f"participant[{new.name}]"
    if (old := state.participants.get(new.name)) is not None and old.participant != new:
        raise _forbid(key, "change a participant")
    if not new.credit_check:
        raise _forbid(f"{key}.credit_check", "turn it off")
    if new.self_trade_prevention == "off":
        raise _forbid(f"{key}.self_trade_prevention", "turn it off")
    if (new.max_open_orders or 0) > find_open_order_limit(state):
        raise _forbid(f"{key}.max_open_orders", f"exceed the venue's limit of {find_open_order_limit(state)}")
    if privilege := next(_list_privileges(new), None):
        raise _forbid(f"{key}.{privilege}", "set this key")


def _list_privileges(participant: Participant) -> Iterator[str]:
    for name, key in list_keys(Participant).items():
        if name not in _HARMLESS_KEYS and getattr(participant, name) != key.default:
            yield name


async def check_never_funded(context: Context, table: Keys) -> None:
    """Raise ApiError if the participant in a token's table has ever held funds, or if that cannot be known.

    This waits for the ledger, so call it before claiming the plan log. A deposit can still arrive between this check
    and the creation of the token. That is no worse than a deposit just after the response, which no check could
    prevent.
    """
    name = table.get("participant")
    if not isinstance(name, str):  # `check_token` rejects it
        return
    if name not in (await context.read_state()).participants:
        raise ApiError("invalid_request", f"token[{table['name']}].participant: no such participant; add it first")
    # The ledger keeps a balance for every asset in which an account has had an entry, even once it is zero.
    if (account := await read_booked_balances(context, name)) is not None and account.balances:
        raise _forbid(f"token[{table['name']}]", f"give a token to {name}, which has held funds or has a credit line")


def check_token(state: VenueState, new: Token, who: str) -> None:
    """Raise ApiError unless a token is unchanged, or is the first credential of a member that `who` has added."""
    key = f"token[{new.name}]"
    if new.participant is None:
        raise _forbid(key, "create a token without a participant")
    if (old := state.tokens.get(new.name)) is not None and old.token != new:
        raise _forbid(key, "change a token")
    if state.token_owners.get(new.name, new.participant) != new.participant:
        raise _forbid(key, "reuse the name of another holder's token")
    member = state.participants[new.participant].participant
    if not member.credit_check or member.credit_lines or member.opening_balances:
        raise _forbid(key, f"give a token to {member.name}, which has funds, a credit line or no credit check")
    if old is not None:
        return
    if member.name in (*state.token_owners.values(), *state.session_owners.values()):
        raise _forbid(key, f"give a token to {member.name}, which has had a token or a session")
    if state.participants[member.name].who != who:
        raise _forbid(key, f"give a token to {member.name}, which someone else has added or changed")


def check_revocation(state: VenueState, name: str) -> None:
    """Raise ApiError unless a token exists and is a member token."""
    if name not in state.tokens:
        raise ApiError("not_found", f"no token {name}")
    if state.tokens[name].token.participant is None:
        raise _forbid(f"token[{name}]", "revoke a token without a participant")
