"""Functions and trade fees in the transactor."""

from hashlib import sha256

import pytest
from msgspec.structs import replace

from exchange.ledger.transactor.transactor import Transactor
from exchange.records.codec import encode
from exchange.records.ledger.operations import (
    CallFunction,
    Chain,
    Deposit,
    OpenAccount,
    PlaceHold,
    RegisterFunction,
    RemoveFunction,
    Transfer,
)
from exchange.records.ledger.transactions import (
    MAX_TRANSACTION_BYTES,
    AlertReason,
    FunctionChanged,
    Status,
    ValueSet,
)
from tests.exchange.ledger.functions.modules import OK, build_module, call, load_example
from tests.kit.clearing_partition import TRADE, TRADES, amounts, with_function

SPLIT = load_example("split_payment")
ADD_TO_KEY = build_module(
    call("set_state", -1, -1, "(local.get 0)", f"(i64.add (local.get 1) {call('get_state', -1, -1, '(local.get 0)')})")
    + OK,
    parameters=2,
)
EFFECTS = call("debit", 0, 0, 1) + call("credit", 1, 0, 1) + call("set_state", 0, 0, 0, 1)
FAILURES = [
    ("unreachable", Status.FUNCTION_TRAPPED, "{} trapped: unreachable instruction", 0),
    ("(loop br 0)", Status.OUT_OF_FUEL, "{} used all 100000 units of fuel", 0),
    ("(return (i32.const 200))", Status.FUNCTION_REJECTED, "{} returned status 200", 200),
    (call("credit", 1, 0, 5), Status.UNBALANCED, "the entries sum to 0.05 USD, not zero", 0),
    (call("debit", 0, 0, 5) + call("credit", 0, 1, 5), Status.UNBALANCED, "the entries sum to 5 ALFA, not zero", 0),
    (
        "".join(call("set_state", 0, 0, key, 1) for key in range(33)),
        Status.FUNCTION_TRAPPED,
        "{} trapped: more than 32 keys written",
        0,
    ),
]
each_failure = pytest.mark.parametrize(("body", "status", "text", "code"), FAILURES, ids=range(len(FAILURES)))


def pay(amount: int, rate: int = 250, agent: str = "CRUX") -> CallFunction:
    return CallFunction("f", ("ACME", "BOLT", agent), ("USD",), (amount, rate))


def add(key: int, amount: int, name: str = "f") -> CallFunction:
    return CallFunction(name, arguments=(key, amount))


@pytest.mark.parametrize(
    ("operation", "expected"),
    [
        (pay(1999), [("ACME", -1999), ("BOLT", 1950), ("CRUX", 49)]),
        (pay(39), [("ACME", -39), ("BOLT", 39)]),
        (pay(1000, agent="ACME"), [("ACME", -975), ("BOLT", 975)]),
        (pay(9 * 10**18), [("ACME", -9 * 10**18), ("BOLT", 8775 * 10**15), ("CRUX", 225 * 10**15)]),
    ],
)
def test_split_payment_posts_net_amounts(operation: CallFunction, expected: list[tuple[str, int]]) -> None:
    transaction = with_function(SPLIT, cents=9 * 10**18).submit(operation)
    assert amounts(transaction) == expected
    assert transaction.details.functions == (("f", 1, sha256(SPLIT).digest(), 0),)


def test_split_payment_checks_arguments_and_available_balance() -> None:
    partition = with_function(SPLIT)
    partition.submit(PlaceHold("h", source="ACME", target="BOLT", asset="USD", amount=9000))
    calls = pay(0), pay(1, -1), pay(1, 10_001), pay(1001), pay(1000)
    assert [partition.submit(each).details.functions[0].code for each in calls] == [1, 1, 1, 2, 0]


@each_failure
def test_failed_call_rolls_back_and_says_why(body: str, status: Status, text: str, code: int) -> None:
    binary = build_module(EFFECTS + body + OK)
    partition = with_function(binary)
    transaction = partition.submit(CallFunction("f", ("ACME", "BOLT"), ("USD", "ALFA")))
    assert (transaction.status, transaction.details.text) == (status, text.format("f"))
    assert transaction.details.functions == (("f", 1, sha256(binary).digest(), code),)
    assert (partition.balance("ACME"), partition.transactor.ledger.state.values) == ((10_000, 0), {})


@pytest.mark.parametrize(
    ("operation", "status"),
    [
        (CallFunction("f", ("BOLT", "ACME"), ("USD",)), Status.INSUFFICIENT_FUNDS),
        (CallFunction("f", ("@external", "ACME"), ("USD",)), Status.RESERVED),
        (CallFunction("f", ("ACME", "nobody"), ("USD",)), Status.UNKNOWN_ACCOUNT),
        (CallFunction("f", ("ACME", "BOLT"), ("EUR",)), Status.UNKNOWN_ASSET),
        (CallFunction("g"), Status.UNKNOWN_FUNCTION),
        (CallFunction("trade_fee"), Status.RESERVED),
        (RemoveFunction("g"), Status.UNKNOWN_FUNCTION),
        (RegisterFunction("a/b", SPLIT), Status.INVALID_NAME),
        (RegisterFunction("f", b""), Status.INVALID_FUNCTION),
        (
            RegisterFunction("f", b'(module (func (export "execute") (result i32) i32.const 0))'),
            Status.INVALID_FUNCTION,
        ),
        (RegisterFunction("f", build_module("call $main")), Status.INVALID_FUNCTION),
        (RegisterFunction("trade_fee", SPLIT), Status.INVALID_FUNCTION),
    ],
)
def test_rejected_operation_leaves_the_function_usable(
    operation: CallFunction | RegisterFunction, status: Status
) -> None:
    partition = with_function(build_module(EFFECTS + OK))
    assert partition.submit(operation).status is status
    assert amounts(partition.submit(CallFunction("f", ("ACME", "BOLT"), ("USD",)))) == [("ACME", -1), ("BOLT", 1)]


@pytest.mark.parametrize("restart", [False, True])
def test_state_outlives_versions_and_is_private_to_the_name(restart: bool) -> None:
    partition, digest = with_function(ADD_TO_KEY), sha256(ADD_TO_KEY).digest()
    for operation, effects in (
        (add(1, 5), [ValueSet(function="f", account="", asset="", key=1, value=5)]),
        (RegisterFunction("f", SPLIT), [FunctionChanged("f", 2, sha256(SPLIT).digest())]),
        (add(1, 5), []),
        (RemoveFunction("f"), [FunctionChanged("f", 3, None)]),
        (RemoveFunction("f"), []),
        (add(1, 5), []),
        (RegisterFunction("f", ADD_TO_KEY), [FunctionChanged("f", 4, digest)]),
        (add(1, 5), [ValueSet(function="f", account="", asset="", key=1, value=10)]),
        (RegisterFunction("g", ADD_TO_KEY), [FunctionChanged("g", 1, digest)]),
        (add(1, 5, "g"), [ValueSet(function="g", account="", asset="", key=1, value=5)]),
    ):
        assert list(partition.submit(operation).details.effects) == effects
        if restart:
            partition.restart()


def test_retry_does_not_run_the_function_again() -> None:
    partition = with_function(ADD_TO_KEY)
    assert [partition.submit(add(1, 5), "r").status for _ in range(2)] == [Status.OK, Status.DUPLICATE]
    assert partition.transactor.ledger.state.values == {"f": {("", "", 1): 5}}


def test_call_in_a_chain_sees_earlier_operations_and_rolls_back_with_them() -> None:
    partition = with_function(SPLIT, cents=0)
    partition.submit(RegisterFunction("g", ADD_TO_KEY))
    linked = OpenAccount("NEW"), Deposit("ACME", "USD", 400), pay(400, agent="NEW"), add(1, 2, "g"), add(1, 3, "g")
    assert partition.submit(Chain((*linked, Transfer("ACME", "BOLT", "USD", 1)))).details.failed_index == 5
    assert [run.name for run in partition.submit(Chain(linked)).details.functions] == ["f", "g", "g"]
    assert (partition.balance("NEW"), partition.transactor.ledger.state.values) == ((10, 0), {"g": {("", "", 1): 5}})


def test_registry_and_state_are_limited() -> None:
    partition = with_function(ADD_TO_KEY)
    partition.set_limit("ledger_functions", 1)
    partition.set_limit("function_values", 2)
    for operation, status in (
        (RegisterFunction("g", ADD_TO_KEY), Status.LIMIT_EXCEEDED),
        (RegisterFunction("f", ADD_TO_KEY), Status.OK),
        (Chain((add(1, 1), add(2, 1), add(3, 1))), Status.LIMIT_EXCEEDED),
        (Chain((add(1, 1), add(2, 1))), Status.OK),
        (add(3, 1), Status.LIMIT_EXCEEDED),
        (add(2, 1), Status.OK),
        (Chain((add(1, -1), add(3, 1))), Status.OK),
    ):
        assert partition.submit(operation).status is status


def test_snapshot_with_another_binary_is_rejected() -> None:
    parts = {part.name: part.encode() for part in with_function(SPLIT).transactor.snapshot()}
    with pytest.raises(ValueError, match="function/f/1 is missing or damaged"):
        Transactor("clearing").restore(parts | {"function/f/1": ADD_TO_KEY})


def test_tiered_fee_falls_with_volume() -> None:
    partition = with_function(load_example("tiered_fee"), "trade_fee", 10**9)
    for changes, fees in (
        ({"quantity": 999}, [("ACME", -9990), ("BOLT", -19980), ("@fees", 29970)]),
        ({"quantity": 1, "buyer_is_maker": False}, [("BOLT", -10), ("ACME", -20), ("@fees", 30)]),
        ({"quantity": 9000}, [("ACME", -45000), ("BOLT", -135000), ("@fees", 180000)]),
        ({"quantity": 1}, [("BOLT", -10), ("@fees", 10)]),
        ({"quantity": 1, "buyer": "NEW"}, [("NEW", -10), ("BOLT", -10), ("@fees", 20)]),
        ({"quantity": 1, "quote": "EUR"}, [("ACME", -10), ("BOLT", -20), ("@fees", 30)]),
        ({"quantity": 1, "buyer": "CRUX", "seller": "CRUX"}, [("CRUX", -30), ("@fees", 30)]),
        ({"quantity": 10**15}, []),
    ):
        assert amounts(partition.trade(price=10_000, **changes))[4:] == fees
        partition.restart()
    assert partition.transactor.ledger.state.values["trade_fee"]["CRUX", "USD", 0] == 20_000


def test_both_sides_of_an_auction_trade_pay_the_maker_fee() -> None:
    partition = with_function(load_example("tiered_fee"), "trade_fee", 10**9)
    trade = replace(TRADE, price=10_000, quantity=10, is_auction=True)
    (transaction,) = partition.put(TRADES, trade)
    assert amounts(transaction)[4:] == [("ACME", -100), ("BOLT", -100), ("@fees", 200)]


def test_example_fee_carries_its_remainder_forward() -> None:
    partition = with_function(load_example("tiered_fee"), "trade_fee")
    for _ in range(1000):
        partition.trade(price=333, price_decimals=3, quantity=100)
    assert partition.balance("@fees") == (9990, 0)
    assert amounts(partition.trade(price=333, price_decimals=3, quantity=100_000))[-1] == ("@fees", 9990)


def test_fee_function_sees_the_booked_trade() -> None:
    values = "(local.get 0)", "(local.get 1)", "(local.get 2)", call("get_balance", 0, 1)
    body = "".join(call("set_state", -1, -1, key, value) for key, value in enumerate(values))
    partition = with_function(build_module(body + OK, parameters=3), "trade_fee")
    assert [effect.value for effect in partition.trade().details.effects] == [3150, 3, 1, 3]
    partition.submit(RemoveFunction("trade_fee"))
    details = partition.trade().details
    assert (details.functions, details.alerts) == ((), ())


def test_fee_function_reads_names_and_keeps_state_per_instrument() -> None:
    names = [("get_account_name", 1, 0), ("get_asset_name", 2, 0), ("get_asset_name", 2, 1), ("get_asset_name", 2, 2)]
    body = "".join(call("set_state", -1, 2, key, call(*name)) for key, name in enumerate(names))
    partition = with_function(build_module(body + OK, parameters=3), "trade_fee")
    effects = partition.trade(symbol="ALFA/USD.X").details.effects
    assert [(effect.asset, effect.value.to_bytes(8, "little")) for effect in effects] == [
        ("#ALFA/USD.X", b"BOLT\0\0\0\0"), ("#ALFA/USD.X", b"ALFA/USD"), ("#ALFA/USD.X", b".X\0\0\0\0\0\0"),
    ]  # fmt: skip
    partition.submit(RegisterFunction("trade_fee", build_module(call("debit", 0, 2, 1) + OK, parameters=3)))
    assert "asset index 2 is out of range" in partition.trade().details.alerts[0].text


def test_fee_may_overdraw_with_an_alert() -> None:
    transaction = with_function(load_example("tiered_fee"), "trade_fee", 3150).trade()
    assert transaction.details.alerts == ((AlertReason.OVERDRAFT, "ACME", "USD", "the available balance is -0.03 USD"),)


@each_failure
def test_trade_is_booked_without_a_failed_fee(body: str, status: Status, text: str, code: int) -> None:
    binary = build_module(EFFECTS + body + OK, parameters=3)
    transaction = with_function(binary, "trade_fee").trade()
    assert amounts(transaction) == [("ACME", 3), ("BOLT", -3), ("ACME", -3150), ("BOLT", 3150)]
    assert transaction.details.effects == ()
    assert transaction.details.functions == (("trade_fee", 1, sha256(binary).digest(), code),)
    assert transaction.details.alerts == (
        (AlertReason.FEE_FAILED, "", "", f"{status.name}: {text.format('trade_fee')}"),
    )


def test_fee_cannot_overflow_a_balance() -> None:
    body = call("debit_128", 0, 0, -1, 2**63 - 1) + call("credit_128", 1, 0, -1, 2**63 - 1)
    (alert,) = with_function(build_module(body + OK, parameters=3), "trade_fee").trade().details.alerts
    assert alert.text == "OVERFLOW: the fee would take BOLT out of the 128-bit range"


def test_largest_fee_fits_a_record() -> None:
    body = "".join(call("set_state_128", 0, 0, 2**62 + key, 0, 2**62) for key in range(32))
    partition = with_function(build_module(body + OK, parameters=3), "trade_fee")
    transaction = partition.trade(buyer="\U00010000" * 128, quote="\U00010001" * 128)
    assert len(transaction.details.effects) == 34
    assert len(encode(transaction)) < MAX_TRANSACTION_BYTES


def test_existing_value_can_change_after_the_limit_has_been_lowered() -> None:
    partition = with_function(ADD_TO_KEY)
    partition.submit(add(1, 1))
    partition.submit(add(2, 1))
    partition.set_limit("function_values", 1)
    assert [partition.submit(add(key, 1)).status.name for key in (1, 3)] == ["OK", "LIMIT_EXCEEDED"]
