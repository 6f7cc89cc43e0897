"""What the steps of a rule mean for a Logon. Sans-I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from ordinal.sandbox.rules.rules import ACCEPT, Step


class LogonAnswer(NamedTuple):
    """The answer to a Logon: wait `delay_s`, run `reply` (an `accept` or a `logout`), then run the `later` steps."""

    delay_s: float = 0
    reply: Step = ACCEPT
    later: tuple[Step, ...] = ()


def plan_logon(steps: Sequence[Step]) -> LogonAnswer:
    """Return a rule's answer to a Logon. The Logon is accepted unless a `logout` precedes any `accept` or `send`."""
    delay_s = 0.0
    for index, step in enumerate(steps):
        if step.do == "send":
            return LogonAnswer(delay_s, ACCEPT, tuple(steps[index:]))
        delay_s += float(step.after) + float(step.seconds or 0)
        if step.do != "delay":
            return LogonAnswer(delay_s, step, tuple(steps[index + 1 :]))
    return LogonAnswer(delay_s)
