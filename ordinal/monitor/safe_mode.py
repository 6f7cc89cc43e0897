"""What an operator must review in safe mode: valid tokens, whether members can join, and announced results."""

from exchange.record_text import printable, time_text
from exchange.records.trading.reference_data import PaymentHeld
from exchange.reference.venue_state import VenueState
from exchange.runtime.remedies import format_command
from exchange.telemetry.status import AnnouncedResult, SafeModeStatus, ValidToken

CHECK = "safe mode"
"""The name of the health check."""

_LISTED = 100
"""The maximum number of tokens, and of results, that a status lists."""
_ROLES_BY_POWER = ("administrator", "treasury", "market_operator", "onboarding", "trader", "viewer")


def explain_check() -> str:
    """Return the reason of the health check. Health is public, so it names neither the operator nor the incident."""
    command = format_command("admin", "leave-safe-mode")
    return f"nothing trades or is paid (docs/venue/safe-mode.md) until the operator runs {command}"


def list_announced_results(state: VenueState) -> list[AnnouncedResult]:
    """Return the announced results that are still unpaid, earliest due first, up to `_LISTED` of them."""
    results = sorted(state.announced.values(), key=lambda result: result.settles_at)[:_LISTED]
    return [AnnouncedResult(it.symbol, it.price, it.settles_at, it.who, isinstance(it, PaymentHeld)) for it in results]


def summarize_safe_mode(state: VenueState) -> SafeModeStatus | None:
    """Return what the operator must review, or None if the venue is not in safe mode."""
    if state.safe_mode is None:
        return None
    tokens = sorted((record.token for record in state.tokens.values()), key=lambda it: _ROLES_BY_POWER.index(it.role))
    return SafeModeStatus(
        who=state.safe_mode.who,
        why=state.safe_mode.why,
        tokens=[ValidToken(it.name, it.role, it.participant) for it in tokens[:_LISTED]],
        token_count=len(tokens),
        joining_opened_by=None if state.joining is None else state.joining.who,
        results=list_announced_results(state),
        result_count=len(state.announced),
    )


def describe_safe_mode(status: SafeModeStatus | None) -> list[str]:
    """Return the lines for a start's banner and for `ordinal status`. There are none outside safe mode."""
    if status is None:
        return []
    tokens = [f"{it.name} ({it.role}{f' of {it.participant}' if it.participant else ''})" for it in status.tokens]
    results = [f"{it.symbol} at {it.price}, due at {time_text(it.settles_at)}, by {it.who}" for it in status.results]
    opened_by = status.joining_opened_by
    list_tokens = format_command("admin", "token list")
    rows = [
        ("SAFE MODE", f"entered by {status.who}: {status.why}"),
        *(("valid token", text) for text in tokens),
        *_describe_rest("valid tokens", len(tokens), status.token_count, f"; see {list_tokens}"),
        ("joining", "closed" if opened_by is None else f"open, by {opened_by}; its code works again later"),
        *(("announced result", text) for text in results),
        *_describe_rest("announced result", len(results), status.result_count, ", which are due later"),
        ("to leave it", f"repair what is wrong, and run {format_command('admin', 'leave-safe-mode')}"),
    ]
    return [f"  {label:<16} {printable(text)}" for label, text in rows]


def _describe_rest(label: str, listed: int, total: int, remark: str) -> list[tuple[str, str]]:
    """Return the row that ends a list, if it is cut short or empty."""
    if total > listed:
        return [(label, f"{total - listed} more{remark}")]
    return [] if listed else [(label, "none")]
