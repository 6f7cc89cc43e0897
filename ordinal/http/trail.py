"""The token trail: logs where each token is used, what it changes and what it is refused (decision 280).

The lines are rate-limited for each token and kind of event. Events over the limit are counted, and the counts are
logged instead.

`request_notes.py` connects the trail to HTTP. This module must not import aiohttp, because every command loads it.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

from exchange.records.trading.entities import Token
from exchange.runtime.times import MonotonicSeconds
from exchange.telemetry.log import logger
from ordinal.http.summaries import summarize_json, summarize_path
from ordinal.http.tokens import Tokens, hash_token

TRAIL_CHANGE_LINES = 200
"""The limit on the lines per minute for the changes that one token makes."""
TRAIL_OTHER_LINES = 20
"""The limit on the lines per minute for one token, for each kind of event other than a change."""
TRAIL_SOURCES = 20
"""The most sources that are told apart in a minute, for one token and kind of event.

A source is a combination of an address, a route and an error code. Beyond the limit, the address is ignored.
"""
TRAIL_ADDRESSES = 256
"""The most addresses that are remembered for one token. A forgotten address is logged as new again."""
_MINUTE_S = 60
_DAY_S = 24 * 60 * 60
_COUNT_DELAY_S = 10
_READS = ("GET", "HEAD", "OPTIONS")
_REFUSALS = ("unauthorized", "forbidden", "forbidden_host", "forbidden_origin", "safe_mode", "overloaded")
"""The error codes that are logged as a refusal of the token. Other errors, such as a rejected order, are routine."""

log = logger()


class Event(Enum):
    """What a line of the trail reports. The value is the log event."""

    NEW_ADDRESS = "token used from new address"
    CHANGE = "change made"
    FAILED_CHANGE = "change failed"
    REFUSAL = "token refused"
    REVOKED = "revoked token used"


class Caller(NamedTuple):
    """Who has made a request, and from where. A Unix user has only `who`."""

    who: str
    """The caller's name, in the form that the records of operator commands use: `token:NAME` or `user:NAME`."""
    token_hash: str = ""
    """The hash of the secret. It tells the token from an earlier one with the same name, and is never logged."""
    peer: str | None = None
    proxy: str | None = None
    """The address of the trusted proxy that forwarded the request, if any. `peer` is then the client behind it."""
    port: int | None = None
    is_member: bool = False
    is_revoked: bool = False


class Action(NamedTuple):
    """What a request has asked for."""

    route: str
    """The method and the path's pattern, or empty if no route matched. It contains no text that the client chose."""
    method: str
    path: str
    body: bytes = b""


class _Source(NamedTuple):
    peer: str | None
    route: str
    code: str | None


@dataclass(slots=True)
class _Minute:
    """The number of lines logged in the current minute for one token and kind of event, and their sources."""

    lines: int = 0
    sources: set[_Source] = field(default_factory=set)


class Trail:
    """The token trail of one process. `get_names` maps the hash of every token, even a revoked one, to its name."""

    def __init__(
        self,
        get_tokens: Callable[[], Tokens | None],
        get_names: Callable[[], Mapping[str, str]],
        clock: Callable[[], MonotonicSeconds] = time.monotonic,
    ) -> None:
        self._get_tokens = get_tokens
        self._get_names = get_names
        self._clock = clock
        self._minute_began_s = self._day_began_s = clock()
        self._minutes: dict[tuple[str, Event], _Minute] = {}
        self._addresses: dict[str, dict[Caller, None]] = {}
        """For each token hash, the callers (address, proxy and port) that have been logged today, oldest first."""
        self._omitted: Counter[tuple[str, Event, _Source]] = Counter()
        self._count_timer: asyncio.TimerHandle | None = None

    def find_token(self, token_hash: str) -> Token | None:
        """Return the valid token that has a hash."""
        return (self._get_tokens() or {}).get(token_hash)

    def find_name(self, token_hash: str) -> str | None:
        """Return the name of the token that has a hash, even if it is revoked."""
        return self._get_names().get(token_hash)

    def add_use(self, caller: Caller, action: Action) -> None:
        """Log a valid token's use, unless that has been done today for this address and port."""
        # Log every address again each day, because log rotation may have removed the earlier lines.
        if (now := self._clock()) - self._day_began_s >= _DAY_S:
            self._day_began_s, self._addresses = now, {}
        known = self._addresses.setdefault(caller.token_hash, {})
        # Remember the address only if its line was written. If the rate limit dropped the line, a later use logs it.
        if caller not in known and self.add(Event.NEW_ADDRESS, caller, action):
            known[caller] = None
            if len(known) > TRAIL_ADDRESSES:
                del known[next(iter(known))]

    def add_success(self, caller: Caller, action: Action, response: bytes) -> None:
        """Log a request that has succeeded, if it is a change."""
        if _is_change(caller, action):
            self.add(Event.CHANGE, caller, action, response=response)

    def add_failure(self, caller: Caller, action: Action, code: str) -> None:
        """Log a failed request if it was a change, or if its valid token was refused. `code` is the error code."""
        if code in _REFUSALS and caller.token_hash:
            self.add(Event.REFUSAL, caller, action, code)
        elif _is_change(caller, action):
            self.add(Event.FAILED_CHANGE, caller, action, code)

    def add(self, event: Event, caller: Caller, action: Action, code: str | None = None, response: bytes = b"") -> bool:
        """Log an event, or only count it if it is over the rate limit. Return whether it was logged.

        `code` is the error code of a failed request.
        """
        if not self._admit(event, caller, _Source(caller.peer, action.route, code)):
            return False
        values = {
            "who": caller.who,
            "peer": caller.peer,
            "proxy": caller.proxy,
            "port": caller.port,
            "method": action.method,
            "path": summarize_path(action.path, self._is_secret),
            "code": code,
            "request": summarize_json(action.body, self._is_secret),
            "result": summarize_json(response, self._is_secret),
        }
        write = log.info if event in (Event.NEW_ADDRESS, Event.CHANGE) else log.warning
        write(event.value, **{name: value for name, value in values.items() if value})
        return True

    def log_counts(self) -> None:
        """Log how many lines the rate limit has dropped. A timer calls this, and so must a process before it stops."""
        if self._count_timer is not None:
            self._count_timer.cancel()
        omitted, self._omitted, self._count_timer = self._omitted, Counter(), None
        for (who, event, source), count in omitted.items():
            values = {name: value for name, value in source._asdict().items() if value}
            log.warning("lines omitted", who=who, of=event.value, count=count, **values)

    def _admit(self, event: Event, caller: Caller, source: _Source) -> bool:
        """Return whether the rate limit allows a line for this event, and count the event if not.

        The first event from each source in a minute is always logged, so that a flood cannot hide a different request.
        """
        if (now := self._clock()) - self._minute_began_s >= _MINUTE_S:
            self._minute_began_s, self._minutes = now, {}
        minute = self._minutes.setdefault((caller.token_hash or caller.who, event), _Minute())
        if source not in minute.sources and len(minute.sources) >= TRAIL_SOURCES:
            source = source._replace(peer=None)  # this bounds the sources: addresses are unlimited, but routes are not
        limit = TRAIL_CHANGE_LINES if event is Event.CHANGE else TRAIL_OTHER_LINES
        if minute.lines < limit or source not in minute.sources:
            minute.lines += 1
            minute.sources.add(source)
            return True
        self._omitted[caller.who, event, source] += 1
        if self._count_timer is None:
            self._count_timer = asyncio.get_running_loop().call_later(_COUNT_DELAY_S, self.log_counts)
        return False

    def _is_secret(self, text: str) -> bool:
        """Return whether a text is a token's secret, and must be hidden.

        A demo token's secret may equal its name. That is not hidden, because every line has the name anyway.
        """
        return self.find_name(hash_token(text)) not in (None, text)


def _is_change(caller: Caller, action: Action) -> bool:
    """Return whether a request is logged as a change. A member's orders are not, because the sequenced log has them."""
    return action.method not in _READS and not caller.is_member
