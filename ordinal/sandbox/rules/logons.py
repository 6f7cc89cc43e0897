"""What the steps of a rule mean for a Logon. Sans-I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from ordinal.sandbox.rules.rules import ACCEPT, Step


class LogonAnswer(NamedTuple):
    """After `delay_s`, a Logon gets its `reply`, which is an `accept` or a `logout`. The `later` steps then run."""

    delay_s: float = 0
    reply: Step = ACCEPT
    later: tuple[Step, ...] = ()


def plan_logon(steps: Sequence[Step]) -> LogonAnswer:
    """Return the answer of a rule. Unless a `logout` refuses the Logon, it is accepted before anything is sent."""
    delay_s = 0.0
    for index, step in enumerate(steps):
        if step.do == "send":
            return LogonAnswer(delay_s, ACCEPT, tuple(steps[index:]))
        delay_s += float(step.after) + float(step.seconds or 0)
        if step.do != "delay":
            return LogonAnswer(delay_s, step, tuple(steps[index + 1 :]))
    return LogonAnswer(delay_s)
