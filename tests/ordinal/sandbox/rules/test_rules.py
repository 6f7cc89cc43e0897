"""Reading rules, and choosing one for a request."""

import re

import pytest

from ordinal.sandbox.rules.rules import InvalidRulesError, Rules, load_example
from ordinal.sandbox.wire import index_fields, split_fields
from tests.tidy.sources import ROOT

ORDER = "35=D|49=OMS-1|55=VOD LN|54=5|38=100|44=9.50|9001=GAP|"


def select(rules: Rules, message: str = ORDER) -> list[str]:
    return [step.do for step in rules.select_steps(index_fields(split_fields(message.replace("|", "\x01").encode())))]


@pytest.mark.parametrize(
    ("condition", "is_match"),
    [
        ('session = "OMS-?"', True), ('session = "oms-1"', False), ('symbol = "VOD*"', True), ('side = "sell"', True),
        ('side = "buy"', False), ("quantity = 100", True), ('quantity = "> 100"', False), ("price = 9.5", True),
        ('price = "<=9.49"', False), ('tags = { 9001 = "*", 54 = 5 }', True), ('tags = { 9002 = "*" }', False),
        ('message = "cancel"', False), ('price = "> -1"', True), ("price = -9.5", False),
    ],
)  # fmt: skip
def test_condition(condition: str, is_match: bool) -> None:
    assert select(Rules(f'[[rule]]\n{condition}\nsteps = ["silent"]')) == (
        ["silent"] if is_match else ["accept", "fill"]
    )


def test_first_rule_wins_and_nth_counts_every_match() -> None:
    rules = Rules('{"rule": [{"nth": 1, "steps": ["reject"]}, {"nth": 2, "steps": [{"do": "fill", "price": 1.10}]}]}')
    assert [select(rules) for _ in range(3)] == [["reject"], ["fill"], ["accept", "fill"]]
    assert select(rules, "35=F|") == ["accept"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("\nmarket_price = 0.0", 'line 2: market_price: "0.0" is not allowed; allowed: a price above 0'),
        ('# [[rule]]\n[[rule]]\nsteps = ["fill"]\n[[rule]]\n\nsymbl = "A"', "line 6: rule[2].symbl: no such key; "),
        ('[[rule]]\nsymbol = "A"', "line 1: rule[1].steps: missing or empty; "),
        ('[[rule]]\nsteps = [\n"accept", # "x"\n{ do = "fill", tags = { 1 = "}" } },\n"fil",\n]',
         'line 5: rule[1].steps[3].do: "fil" is not allowed; allowed: "accept", '),
        ('[[rule]]\nsteps = [{ do = "bust", price = 1 }]',
         'line 2: rule[1].steps[1].price: unused with do = "bust"; allowed keys: do, after, fill'),
        ('[[rule]]\nsteps = [{ do = "fill", tags = { 34 = 1 } }]', "line 2: rule[1].steps[1].tags: 34 is not allowed"),
        ('[[rule]]\nsteps = [{ do = "fill", text = "a\\u0001b" }]', "line 2: rule[1].steps[1].text: "),
        ('[[rule]]\nsteps = [{ do = "fill", after = 3601 }]', 'line 2: rule[1].steps[1].after: "3601" is not allowed'),
        ('[[rule]]\nsteps = ["fill"]\nside = buy\n', "line 3: not TOML: "),
        ('[[rule]]\nmessage = "5"\nsteps = ["silent"]', 'line 2: rule[1].message: "5" is not allowed'),
        ('[[rule]]\nmessage = "ordr"\nsteps = ["silent"]', 'line 2: rule[1].message: "ordr" is not allowed'),
        ('[[rule]]\nmessage = "V"\nsteps = ["skip", "accept"]', "line 3: rule[1].steps[2].do: the venue answers "),
        ('[[rule]]\nsteps = ["send"]', "line 2: rule[1].steps[1].message: a message must start with its MsgType"),
        ('[[rule]]\nsteps = [\n{ do = "send", message = """35=B\n{each 73}|{end}""" },\n'
         '{ do = "send", message = "35=B|58={x}" }]',
         "line 5: rule[1].steps[2].message: {x} is not a placeholder; allowed: a tag, id, "),
        ('[[rule]]\nsteps = [{ do = "send", message = "35=B|{each 73}" }]',
         "line 2: rule[1].steps[1].message: an {each} has no"),
        ('[[rule]]\nsteps = [{ do = "send", message = "35=B|Text=a" }]',
         'line 2: rule[1].steps[1].message: "Text" is not a'),
        ("[rule]\nsteps = []", "line 1: rule: not a list of tables; write [[rule]]"),
    ],
)  # fmt: skip
def test_invalid_rule_is_reported_with_its_line(text: str, message: str) -> None:
    with pytest.raises(InvalidRulesError) as caught:
        Rules(text)
    assert str(caught.value).startswith(message)


def test_commented_and_documented_examples_are_valid() -> None:
    assert select(Rules(re.sub(r"(?m)^# (?=\[\[|\w+ = )", "", load_example()))) == ["skip", "accept", "fill"]
    examples = re.findall(r"```toml\n(.*?)```", (ROOT / "docs/testing/sandbox.md").read_text(), re.DOTALL)
    assert len([*map(Rules, examples)]) >= 2
