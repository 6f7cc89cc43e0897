"""The rules of a sandbox: their tables, their validation, and the choice of a rule for a request. Sans-I/O."""

import operator
import re
import tomllib
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from decimal import Decimal, InvalidOperation
from fnmatch import fnmatchcase
from functools import cache
from importlib.resources import files
from typing import Annotated, Any, Literal, NamedTuple

import msgspec
from msgspec import Meta

from exchange.records.tables import (
    ACCEPTS_INTEGER,
    InvalidKeysError,
    Problem,
    Table,
    list_keys,
    not_allowed,
    read_table,
)
from exchange.runtime.patterns import matching
from exchange.runtime.reasons import reason_of
from gateway.fix.codec.fields import Fields
from gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    DATA_TAGS,
    HEADER_TAGS,
    LOGON,
    MULTILEG_ORDER_CANCEL_REPLACE,
    NEW_ORDER_CROSS,
    NEW_ORDER_LIST,
    NEW_ORDER_MULTILEG,
    NEW_ORDER_SINGLE,
    ORDER_CANCEL_REPLACE_REQUEST,
    ORDER_CANCEL_REQUEST,
    ORDER_MASS_CANCEL_REQUEST,
    ORDER_MASS_STATUS_REQUEST,
    ORDER_STATUS_REQUEST,
    Tag,
)
from gateway.market_data.requests import REQUEST_ID_TAGS
from gateway.messages.dictionary.echo import PATCH_TAG
from ordinal.sandbox.rules.templates import TemplateError, check_placeholders, parse_template
from ordinal.sandbox.wire import decode_text, to_wire_text

MAX_RULES_BYTES = 256 * 1024
MAX_DELAY_S = 3_600
_MAX_STEPS = 1_000

Action = Literal[
    "accept",
    "pending",
    "reject",
    "silent",
    "match",
    "fill",
    "cancel",
    "expire",
    "done_for_day",
    "restate",
    "bust",
    "correct",
    "send",
    "skip",
    "duplicate",
    "garble",
    "delay",
    "disconnect",
    "logout",
]
FAULT_ACTIONS = ("skip", "duplicate", "garble", "delay", "disconnect", "logout")
"""The steps that affect the FIX session instead of an order."""

_REPORT_KEYS = ("text", "tags")
_KEYS_BY_ACTION = {
    **dict.fromkeys(("accept", "pending", "expire", "done_for_day"), _REPORT_KEYS),
    **dict.fromkeys(("reject", "cancel"), ("reason", *_REPORT_KEYS)),
    "fill": ("quantity", "price", *_REPORT_KEYS),
    "restate": ("quantity", "price", "reason", *_REPORT_KEYS),
    "bust": ("fill",),
    "correct": ("fill", "quantity", "price"),
    "send": ("message",),
    "delay": ("seconds",),
    "logout": ("text",),
}
"""The keys that a step may have beside `do` and `after`."""
_MSG_TYPES = {
    "order": NEW_ORDER_SINGLE,
    "cancel": ORDER_CANCEL_REQUEST,
    "replace": ORDER_CANCEL_REPLACE_REQUEST,
    "status": ORDER_STATUS_REQUEST,
}
Kind = Literal["order", "cancel", "replace", "status", "other"]
KINDS: dict[bytes, Kind] = {
    **dict.fromkeys((NEW_ORDER_SINGLE, NEW_ORDER_MULTILEG, NEW_ORDER_LIST, NEW_ORDER_CROSS), "order"),
    **dict.fromkeys((ORDER_CANCEL_REPLACE_REQUEST, MULTILEG_ORDER_CANCEL_REPLACE), "replace"),
    ORDER_CANCEL_REQUEST: "cancel",
    ORDER_STATUS_REQUEST: "status",
}
"""The messages about orders, by MsgType."""
_ANY_TYPE = b"*"
SERVED_TYPES = frozenset((*REQUEST_ID_TAGS, ORDER_MASS_CANCEL_REQUEST, ORDER_MASS_STATUS_REQUEST))
"""The requests that the venue answers by itself, unless a rule names their MsgType."""
_SIDES = {"buy": (b"1",), "sell": (b"2", b"5", b"6")}
_COMPARISONS: Mapping[str, Callable[[Decimal, Decimal], bool]] = {
    "": operator.eq,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_NOT_IN_BODY = HEADER_TAGS.union(DATA_TAGS, DATA_TAGS.values(), [Tag.CHECK_SUM, PATCH_TAG])

_NUMBER = r"[0-9]{1,12}(\.[0-9]{1,9})?"
PRINTABLE = r"[^\x00-\x1f\x7f]{0,512}"
"""The pattern of printable text. It allows 0x80 to 0x9F, because it is also applied to the bytes of UTF-8 text."""
Seconds = Annotated[str, matching(_NUMBER, f"seconds, 0 to {MAX_DELAY_S}, such as 0.5"), ACCEPTS_INTEGER]
_Pattern = Annotated[str, Meta(max_length=256, description='text in quotes, in which * and ? are wildcards: "VOD*"')]
_Condition = Annotated[
    str,
    matching(rf"([<>]=? *)?-?{_NUMBER}", 'a number, or a comparison in quotes such as ">= 1000"'),
    ACCEPTS_INTEGER,
]
_MessageType = Annotated[str, matching(rf"{'|'.join(_MSG_TYPES)}|[A-Za-z0-9]{{1,2}}|U[A-Za-z0-9]{{2,7}}|\*")]
_Tags = Annotated[
    dict[Annotated[str, matching("[1-9][0-9]{0,8}")], Annotated[str, matching(PRINTABLE)] | int],
    Meta(max_length=32, description='a table of up to 32 tag numbers with their values, such as { 9001 = "A" }'),
]


class Step(Table, frozen=True, kw_only=True):
    """One thing that the sandbox does, `after` some seconds (docs/testing/sandbox-reference.md)."""

    do: Action
    after: Seconds = "0"
    quantity: (
        Annotated[str, matching(f"{_NUMBER}%?", 'a quantity, or a share of the order such as "50%"'), ACCEPTS_INTEGER]
        | None
    ) = None
    price: (
        Annotated[
            str,
            matching(f"(limit *[+-] *|-)?{_NUMBER}", 'a price, or one relative to the order\'s such as "limit - 0.01"'),
            ACCEPTS_INTEGER,
        ]
        | None
    ) = None
    reason: Annotated[int, Meta(ge=0, le=9_999, description="a value of the FIX reason field, 0 to 9999")] | None = None
    text: Annotated[str, matching(PRINTABLE, "up to 512 printable characters in quotes")] | None = None
    tags: _Tags | None = None
    fill: Annotated[int, Meta(ge=1, description="the number of one of the order's fills, from 1")] | None = None
    seconds: Seconds | None = None
    message: Annotated[str, Meta(description='a message in quotes, such as "35=B|148=Hello"')] | None = None

    def find_problems(self) -> Iterator[Problem]:
        allowed = ("do", "after", *_KEYS_BY_ACTION.get(self.do, ()))
        for key in list_keys(Step):
            if key not in allowed and getattr(self, key) is not None:
                yield Problem(key, f'unused with do = "{self.do}"; allowed keys: {", ".join(allowed)}')
        for key, value in (("after", self.after), ("seconds", self.seconds)):
            if float(value or 0) > MAX_DELAY_S:
                yield not_allowed(key, value, f"0 to {MAX_DELAY_S} seconds")
        if self.quantity is not None and not self.quantity.strip("0.%"):
            yield not_allowed("quantity", self.quantity, "a number above 0")
        for tag, text in (self.tags or {}).items():
            try:
                check_placeholders(str(text).encode())
            except TemplateError as error:
                yield Problem("tags", str(error))
            if tag.encode() in _NOT_IN_BODY:
                yield not_allowed("tags", int(tag), "the tags of a message's body, except data fields")
        if self.do == "delay" and self.seconds is None:
            yield Problem("seconds", "missing; allowed: the seconds by which the next report is late")
        if self.do == "send":
            try:
                parse_template(to_wire_text(self.message or ""))
            except TemplateError as error:
                yield Problem("message", str(error))
        if self.do == "correct" and self.quantity is None and self.price is None:
            yield Problem("price", "missing; a correction needs a price, a quantity or both")

    def to_wire(self) -> Step:
        """Return the step with its texts converted to the form in which they are sent; see `to_wire_text`."""
        text, message = (it and to_wire_text(it) for it in (self.text, self.message))
        tags = self.tags and {tag: to_wire_text(it) if isinstance(it, str) else it for tag, it in self.tags.items()}
        return msgspec.structs.replace(self, text=text, message=message, tags=tags)


class Condition(Table, frozen=True, kw_only=True):
    """The keys of a rule that select its requests. A request must match all that are given."""

    message: Annotated[
        _MessageType | tuple[_MessageType, ...],
        Meta(description='"order", "cancel", "replace", "status", a MsgType such as "AB", "*", or a list of these'),
    ] = "order"
    session: _Pattern | None = None
    symbol: _Pattern | None = None
    side: Literal["buy", "sell"] | None = None
    quantity: _Condition | None = None
    price: _Condition | None = None
    tags: _Tags | None = None
    nth: Annotated[int, Meta(ge=1, description="the number of the only matching request, from 1")] | None = None

    def list_types(self) -> frozenset[bytes]:
        """Return the MsgTypes of `message`."""
        names = (self.message,) if isinstance(self.message, str) else self.message
        return frozenset(_MSG_TYPES.get(name, name.encode()) for name in names)

    def find_problems(self) -> Iterator[Problem]:
        if not self.message or not ADMIN_MSG_TYPES.isdisjoint(self.list_types() - {LOGON}):
            yield not_allowed(
                "message", self.message, 'application messages and "A", since the session answers the others'
            )

    def matches(self, fields: Fields) -> bool:
        """Return whether a request matches, apart from `message` and `nth`."""
        return (
            (self.symbol is None or _fits(fields.get(Tag.SYMBOL), self.symbol))
            and (self.session is None or _fits(fields.get(Tag.SENDER_COMP_ID), self.session))
            and (not self.tags or all(_fits(fields.get(tag.encode()), str(it)) for tag, it in self.tags.items()))
            and (self.side is None or fields.get(Tag.SIDE) in _SIDES[self.side])
            and _satisfies(fields.get(Tag.ORDER_QTY, b""), self.quantity)
            and _satisfies(fields.get(Tag.PRICE, b""), self.price)
        )


class Settings(Table, frozen=True, kw_only=True):
    """The keys that precede the rules."""

    market_price: Annotated[str, matching(f"(?!0*\\.?0*$){_NUMBER}", "a price above 0"), ACCEPTS_INTEGER] = "100"
    omit_tags: Annotated[tuple[int, ...], Meta(description="the tags not to echo, in brackets, such as [453]")] = ()
    echo_tags: Annotated[tuple[int, ...], Meta(description="further tags to echo, in brackets, such as [100]")] = ()


ACCEPT = Step(do="accept")


class _Rule(NamedTuple):
    types: frozenset[bytes]
    condition: Condition
    steps: tuple[Step, ...]


class InvalidRulesError(ValueError):
    """The rules cannot be used. Each line of the message is one problem, and starts with its place in the text."""


class Rules:
    """Rules in TOML, or the same tables in JSON. Raises InvalidRulesError."""

    def __init__(self, text: str) -> None:
        self.text = text
        self._rules: list[_Rule] = []
        self._matched: Counter[int] = Counter()
        """By index, the number of requests that each rule has matched."""
        tables = _parse_text(text)
        problems: list[str] = []
        rules = tables.pop("rule", [])
        try:
            self.settings = read_table(Settings, tables)
        except InvalidKeysError as error:
            problems += (_describe(text, 0, problem) for problem in error.problems)
        if not isinstance(rules, list) or not all(isinstance(rule, dict) for rule in rules):
            raise InvalidRulesError(_describe(text, 0, Problem("rule", "not a list of tables; write [[rule]]")))
        for number, rule in enumerate(rules, 1):
            try:
                self._rules.append(_read_rule(rule))
            except InvalidKeysError as error:
                problems += (_describe(text, number, problem) for problem in error.problems[:10])
        if problems:
            raise InvalidRulesError("\n".join(problems[:100]))

    def select_steps(self, fields: Fields) -> tuple[Step, ...]:
        """Return the steps of the first rule that applies to a request, or else those of the default rules.

        The request is counted for `nth`. For a message that is not about orders, an `accept` step expands to the
        default steps.
        """
        steps = self.find_steps(fields, _ANY_TYPE)
        if steps and (fields[Tag.MSG_TYPE] in KINDS or all(step.do != "accept" for step in steps)):
            return steps
        defaults = _read_defaults().find_steps(fields, _ANY_TYPE)
        expanded = ((Step(do="silent", after=it.after), *defaults) if it.do == "accept" else (it,) for it in steps)
        return tuple(step for part in expanded for step in part) or defaults

    def find_steps(self, fields: Fields, wildcard: bytes | None = None) -> tuple[Step, ...]:
        """Count a request for `nth`, and return the steps of the first matching rule, if any.

        A rule can match only if its `message` lists the request's MsgType or `wildcard`.
        """
        selected: tuple[Step, ...] = ()
        msg_type = fields[Tag.MSG_TYPE]
        for index, (types, condition, steps) in enumerate(self._rules):
            if (
                (msg_type in types or wildcard in types)
                and (not selected or condition.nth)
                and condition.matches(fields)
            ):
                self._matched[index] += 1
                if not selected and condition.nth in (None, self._matched[index]):
                    selected = steps
        return selected


def load_example() -> str:
    """Return the text of the rules that a sandbox starts with."""
    return (files(__package__) / "example.toml").read_text()


def load_defaults() -> str:
    """Return the text of the rules for the messages that no other rule matches."""
    return (files(__package__) / "defaults.toml").read_text()


@cache
def _read_defaults() -> Rules:
    return Rules(load_defaults())


def parse_json(text: str | bytes) -> Any:
    """Decode JSON, with each fraction as its exact text. Raises one of DECODE_ERRORS."""
    return msgspec.json.Decoder(float_hook=str).decode(text)


def _parse_text(text: str) -> dict[str, Any]:
    if len(text) > MAX_RULES_BYTES:
        raise InvalidRulesError(f"the rules have {len(text)} characters; allowed: {MAX_RULES_BYTES}")
    try:
        tables: dict[str, Any] = parse_json(text) if _is_json(text) else tomllib.loads(text, parse_float=str)
    except (ValueError, RecursionError) as error:
        # Not TOMLDecodeError.lineno: for an error at the end of the text, it can name a line after the last one.
        line = re.search(r"line \d+", reason := reason_of(error))
        place = line[0] if line else f"line {max(1, len(text.splitlines()))}"
        raise InvalidRulesError(f"not JSON: {reason}" if _is_json(text) else f"{place}: not TOML: {reason}") from error
    return tables


def _is_json(text: str) -> bool:
    return text.lstrip().startswith("{")


def _read_rule(table: dict[str, Any]) -> _Rule:
    listed = table.pop("steps", None)
    condition = read_table(Condition, table)
    if not isinstance(listed, list) or not 0 < len(listed) <= _MAX_STEPS:
        allowed = f'1 to {_MAX_STEPS} steps in brackets, such as ["accept", "fill"]'
        raise InvalidKeysError([Problem("steps", f"missing or empty; allowed: {allowed}")])
    steps, types = list[Step](), condition.list_types()
    for number, values in enumerate(listed, 1):
        try:
            step = read_table(Step, values if isinstance(values, dict) else {"do": values})
            if ORDER_STATUS_REQUEST in types and step.do in ("pending", "reject"):
                raise InvalidKeysError(
                    [not_allowed("do", step.do, 'for a status request, "accept", "send" or "silent"')]
                )
            if step.do == "accept" and not types.isdisjoint(SERVED_TYPES) and (step != ACCEPT or len(listed) > 1):
                problem = "the venue answers a market data or mass request at once; make a plain accept the only step"
                raise InvalidKeysError([Problem("do", problem)])
            if LOGON in types:
                _check_logon_step(step, steps)
        except InvalidKeysError as error:
            problems = (Problem(f"steps[{number}].{problem.key}", problem.message) for problem in error.problems)
            raise InvalidKeysError(problems) from error
        steps.append(step.to_wire())
    return _Rule(types, condition, tuple(steps))


def _check_logon_step(step: Step, earlier: list[Step]) -> None:
    """Raise InvalidKeysError if a step could have no effect in a rule for a Logon."""
    reply = next((it.do for it in earlier if it.do != "delay"), None)
    if step.do not in ("accept", "logout", "delay", "send"):
        allowed = 'for a Logon, "accept", "logout", "send", or "delay", which withholds the reply for up to an hour'
        raise InvalidKeysError([not_allowed("do", step.do, allowed)])
    if reply == "logout":
        raise InvalidKeysError([Problem("do", "an earlier logout refuses the Logon; put an accept before that")])
    if reply is not None and step.do == "accept":
        raise InvalidKeysError([Problem("do", f"an earlier {reply} has answered the Logon; make accept come first")])
    if step.do == "accept" and step.text is not None:
        raise InvalidKeysError([Problem("text", "before FIXT.1.1, a Logon has no Text(58); set it with tags")])


def _describe(text: str, rule: int, problem: Problem) -> str:
    """Describe a problem in the rule with the number `rule`. The number 0 stands for the settings."""
    key = f"rule[{rule}].{problem.key}" if rule else problem.key
    return (
        f"{key}: {problem.message}"
        if _is_json(text)
        else f"line {_find_line(text, rule, problem.key)}: {key}: {problem.message}"
    )


def _find_line(text: str, rule: int, key: str) -> int:
    """Search the text for the line of a rule's key or step, or else of the rule. tomllib gives no line numbers."""
    # Comments and the contents of strings become spaces, so that the search finds only structure.
    code = re.sub(
        r"""#.*|(["'])(?:\1\1(?s:.*?)\1\1|(?:\\.|(?!\1).)*)\1""", lambda it: (it[1] or " ").ljust(len(it[0])), text
    )
    starts = [0, *(match.end() for match in re.finditer(r"\[\[ *rule *\]\]", code)), len(code)]
    start, end = starts[rule : rule + 2] if rule + 1 < len(starts) else (0, len(code))
    name, _, index = key.partition("]")[0].partition("[")
    found = re.compile(rf"^[ \t\[]*{re.escape(name)}\b", re.MULTILINE).search(code, start, end)
    at = start if found is None else found.start()
    if index.isdigit():
        steps = re.compile(r"""\{(?:[^{}]|\{[^{}]*\})*\}|["']""").finditer(code, at, end)
        at = next((step.start() for number, step in enumerate(steps, 1) if number == int(index)), at)
    return text.count("\n", 0, at) + 1


def _fits(value: bytes | None, pattern: str) -> bool:
    return value is not None and fnmatchcase(decode_text(value), pattern)


def _satisfies(value: bytes, condition: str | None) -> bool:
    if condition is None:
        return True
    number = condition.lstrip("<>= ")
    try:
        return _COMPARISONS[condition.removesuffix(number).strip()](Decimal(value.decode("latin-1")), Decimal(number))
    except InvalidOperation:  # such as the absent price of a market order
        return False
