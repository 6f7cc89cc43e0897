"""An order gets the same reports whether the matcher has it (price 5) or it is FIX-only (price -5)."""

import asyncio
import json
import random
from base64 import b64encode

import msgspec
import pytest

from exchange.records.codec import encode
from ordinal.sandbox.rules.rules import InvalidRulesError, Rules
from tests.kit.records import cancel_order, release_request
from tests.ordinal.sandbox.orders.memory import run_in_memory
from tests.ordinal.sandbox.sandboxes import VERSIONS, rule

both_kinds = pytest.mark.parametrize("price", ["5", "-5"])
ORDER = "35=D|11=X|55=XYZ|54=1|38=100|40=2|44="
PLAIN = 2 * ("accept", "pending") + ("reject", "silent", "fill", "cancel", "expire", "done_for_day", "bust")
STEPS = [
    *({"do": do} for do in PLAIN),
    *({"do": "fill", "quantity": quantity} for quantity in (10, 30, "25%", "50%")),
    {"do": "fill", "quantity": "0.5"},  # off the lot, so the sandbox takes the order over
    {"do": "restate"}, {"do": "restate", "quantity": 40}, {"do": "correct", "quantity": 5}, {"do": "bust", "fill": 1},
]  # fmt: skip
COMPARED = (35, 11, 41, 20, 150, 39, 14, 151, 32, 102, 434)


async def compare(seed: int) -> None:
    choice = random.Random(seed)
    rules = [
        {"message": message, "nth": nth, "steps": choice.choices(STEPS, k=choice.randint(1, 5))}
        for message, nth in (("order", 1), ("cancel", 1), ("cancel", 2), ("replace", 1), ("replace", 2))
    ]
    requests, ids = [f"{ORDER}PRICE|59={choice.choice('01')}"], ["X"]
    for number in range(choice.randint(0, 6)):
        named, new = choice.choice(ids), f"R{number}" if choice.random() < 0.9 else choice.choice(ids)
        replace = f"35=G|11={new}|41={named}|55=XYZ|54=1|38={choice.choice((20, 100, 150))}|40=2|44=PRICE"
        status = choice.choice((f"35=H|11={named}|55=XYZ|54=1", f"35=H|11={named}", "35=H|37=NONE"))
        requests.append(request := choice.choice((f"35=F|11={new}|41={named}|55=XYZ|54=1", replace, status)))
        ids += [new] * (request != status)
    runs, version = [], choice.choice(VERSIONS)
    for price, is_burst in (("-5", False), ("5", False), ("5", True)):
        async with run_in_memory(json.dumps({"rule": rules}), version) as sandbox:
            messages = [request.replace("PRICE", price) for request in requests]
            for burst in [messages] if is_burst else [[message] for message in messages]:
                await sandbox.send(*burst)
            state = next(iter(sandbox.driver.orders.orders.values())).state
        sandbox.validate()
        runs.append([*sandbox.rows(*COMPARED), (state.status, state.quantity, state.cum_qty, state.cl_ord_id)])
    assert runs[0] == runs[1] == runs[2], (seed, rules, requests)


@pytest.mark.long
@pytest.mark.parametrize("seeds", [range(200), pytest.param(range(200, 5_000), marks=pytest.mark.soak)], ids=len)
async def test_random_rules_give_the_same_valid_reports(seeds: range) -> None:
    for seed in seeds:
        await compare(seed)


@both_kinds
@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ('"pending", "fill"', "A 0 F"), ('"pending", "cancel"', "A 0 4"), ('"pending", "expire"', "A 0 C"),
        ('"reject", "fill"', "8"), ('"accept", "reject", "fill"', "0 8"), ('"cancel", "fill"', "0 4 F"),
    ],
)  # fmt: skip
async def test_steps_of_a_new_order_need_one_batch(price: str, steps: str, expected: str) -> None:
    async with run_in_memory(rule(steps)) as sandbox:
        await sandbox.send(ORDER + price)
    assert (sandbox.rows(150), sandbox.batches) == (expected.split(), 1)


@both_kinds
async def test_template_knows_the_state_and_the_last_fill(price: str) -> None:
    send = '{ do = "send", message = "35=B|17={17}|31={31}|32={32}|14={14}|151={151}|39={39}" }'
    fills = '{ do = "fill", quantity = 10 }, { do = "fill", quantity = 20, price = 7 }'
    async with run_in_memory(rule(f"{send}, {fills}, {send}")) as sandbox:
        await sandbox.send(ORDER + price)
    shown = sandbox.rows(17, 31, 32, 14, 151, 39)
    assert (shown[0], shown[-1]) == ("- - - 0 100 A", f"{sandbox.received[-2][17]} 7 20 30 70 1")


async def test_template_offsets_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("time.time_ns", lambda: 86_400 * 10**9)
    async with run_in_memory(
        rule('{ do = "send", message = "35=B|62={now+30}|60={now-0.5}|64={today+2}" }')
    ) as sandbox:
        await sandbox.send(ORDER + "5")
    assert sandbox.rows(62, 60, 64) == ["19700102-00:00:30.000 19700101-23:59:59.500 19700104"]


@pytest.mark.parametrize("step", ['do = "send", message = "35=B|58=%s"', 'do = "fill", tags = { 9001 = "%s" }'])
@pytest.mark.parametrize("placeholder", ["{other}", "{now+x}", "{id+1}", "{now:0}"])
def test_unknown_placeholder_is_refused(step: str, placeholder: str) -> None:
    with pytest.raises(InvalidRulesError, match="is not a placeholder"):
        Rules(rule(f"{{ {step % placeholder} }}"))


async def test_rule_for_a_list_execute_fills_the_list() -> None:
    async with run_in_memory(rule('"accept"', "E") + rule('"fill"', "L")) as sandbox:
        await sandbox.send("35=E|66=L|73=2|11=A|55=XYZ|54=1|38=5|11=B|55=XYZ|54=2|38=6", "35=L|66=L")
    assert sandbox.rows(11, 39, 14) == ["A 0 0", "B 0 0", "A 2 5", "B 2 6"]


async def test_order_of_a_log_of_release_1_1_continues() -> None:
    report = [
        (b"35", b"8"),
        (b"37", b"OLD"),
        (b"11", b"X"),
        (b"150", b"F"),
        (b"39", b"1"),
        (b"32", b"30"),
        (b"31", b"-5"),
    ]
    field = b"39999=%b\x01" % b64encode(msgspec.msgpack.encode((report, [])))
    async with run_in_memory(rule('"silent"')) as sandbox:
        await sandbox.send(ORDER + "-5")
        (entry,) = sandbox.driver.orders.unanswered.values()
        cancel = cancel_order("DUMMY", orig_cl_ord_id=entry.key, symbol="[N/A]", sequence_index=0, msg_seq_num=0)
        sandbox.stage(
            [
                encode(
                    release_request(
                        "OMS", session="OMS", request=cancel, held=entry.position, is_rejected=True, overrides=field
                    )
                )
            ]
        )
        await asyncio.sleep(0)
        await sandbox.send("35=H|11=X")
    assert sandbox.rows(35, 37, 150, 14) == ["8 OLD F -", "8 OLD I 30"]


async def test_order_that_the_real_book_rejects_is_not_filled() -> None:
    async with run_in_memory(rule('"match", "fill"')) as sandbox:
        await sandbox.send(ORDER + "-5")
    assert sandbox.rows(150) == ["8"]


@both_kinds
@pytest.mark.parametrize(
    ("version", "step", "expected"),
    [
        ("FIX.4.2", 'do = "reject", reason = 18', "0 -"),
        ("FIX.4.4", 'do = "reject", reason = 18', "0 -"),
        ("FIXT.1.1", 'do = "reject", reason = 18', "18 -"),
        ("FIX.4.2", 'do = "restate", reason = 6', "- 4"),
        ("FIX.4.4", 'do = "reject", reason = 1001', "1001 -"),  # a broker's own code
        ("FIX.4.2", 'do = "reject", tags = { 103 = 99 }', "99 -"),
    ],
)
async def test_reason_of_another_version_is_replaced(price: str, version: str, step: str, expected: str) -> None:
    async with run_in_memory(rule(f"{{ {step} }}"), version) as sandbox:
        await sandbox.send(ORDER + price)
    assert sandbox.rows(103, 378)[-1] == expected


@both_kinds
async def test_accept_that_comes_too_late_sets_no_tags(price: str) -> None:
    async with run_in_memory(rule('{ do = "accept", tags = { 9001 = "DONE" } }', "cancel")) as sandbox:
        await sandbox.send(ORDER + price, "35=F|11=Y|41=X|55=XYZ|54=1")
    assert sandbox.rows(35, 9001)[-1] == "9 -"


@both_kinds
@pytest.mark.parametrize(("step", "verb"), [("reject", "rejected the request"), ("cancel", "ended the order")])
async def test_step_without_a_text_has_the_default_one(price: str, step: str, verb: str) -> None:
    async with run_in_memory(rule(f'"{step}"')) as sandbox:
        await sandbox.send(ORDER + price)
    assert sandbox.rows(58)[-1] == f"SCRIPTED: a rule or a command of the sandbox {verb}"


async def test_double_braces_are_text() -> None:
    async with run_in_memory(rule('{ do = "send", message = "35=B|58={{name}} {{11}} {11}" }')) as sandbox:
        await sandbox.send(ORDER + "5")
    assert sandbox.rows(58) == ["{name} {11} X"]


async def test_default_answers_to_incomplete_requests_are_valid() -> None:
    async with run_in_memory("") as sandbox:
        await sandbox.send("35=J|70=A", "35=BE|923=U|924=1", "35=E|66=L|68=0")
    assert sandbox.rows(35) == ["P", "BF", "3"]
    sandbox.validate()


@both_kinds
async def test_rejected_order_is_as_unknown_as_one_that_was_never_sent(price: str) -> None:
    replace = f"35=G|11=Z|41=OTHER|55=XYZ|54=1|38=1|40=2|44={price}"
    async with run_in_memory(rule('"reject"')) as sandbox:
        await sandbox.send(ORDER + price, "35=H|11=X|55=XYZ|54=1", "35=F|11=Y|41=X|55=XYZ|54=1", replace)
    assert sandbox.rows(37, 39, 103, 102)[1:] == ["NONE 8 5 -", "NONE 8 - 1", "NONE 8 - 1"]
