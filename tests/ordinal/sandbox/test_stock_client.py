"""Stock QuickFIX, with its standard dictionaries, stays up while its tests reset or restart the sandbox."""

from pathlib import Path

import pytest

from gateway.fix.dictionary.tags import Version
from tests.kit.stock_quickfix import StockClient
from tests.ordinal.sandbox.sandboxes import RunningSandbox, rule
from tests.soak import soak_after

pytestmark = pytest.mark.long


def trade(client: StockClient) -> list[dict[int, str]]:
    client.send("D", {11: "SAME", 21: "1", 55: "XYZ", 54: "1", 38: "100", 40: "2", 44: "10"})
    reports = [client.report(), client.report()]
    assert [(report[11], report[39]) for report in reports] == [("SAME", "0"), ("SAME", "2")]
    return reports


@pytest.mark.parametrize("version", soak_after(1, Version))
def test_ten_tests_run_on_one_connection(sandbox: RunningSandbox, tmp_path: Path, version: Version) -> None:
    reports = []
    with StockClient(tmp_path, sandbox.venue.order_entry_port, "OMS", reset="N", version=version) as client:
        for number in range(10):
            rules = rule('"skip", "accept", "fill"') if number % 3 == 2 else ""
            sandbox.call("POST", "/reset", {"keep_sessions": True, "rules": rules})
            reports += trade(client)
            sandbox.venue.assert_no_protocol_errors()
        assert (client.logons, client.rejected) == ([("sent", 1, False), ("received", 1, False)], [])
    assert (len({report[17] for report in reports}), len({report[37] for report in reports})) == (20, 10)


def test_stored_numbers_suit_each_new_sandbox(sandbox: RunningSandbox, tmp_path: Path) -> None:
    exec_ids = set()
    for _ in range(3):
        sandbox.call("POST", "/reset")
        with StockClient(tmp_path, sandbox.venue.order_entry_port, "OMS", reset="N", stored=True) as client:
            exec_ids |= {report[17] for report in trade(client)}
            assert (len(client.logons), client.rejected, len(sandbox.venue.list_received("D"))) == (2, [], 1)
    assert len(exec_ids) == 6


def test_stored_numbers_are_learned_from_a_logout_and_outlast_a_refused_logon(
    sandbox: RunningSandbox, tmp_path: Path
) -> None:
    (tmp_path / "store").mkdir()
    (tmp_path / "store" / "FIX.4.4-OLD-ORDINAL.seqnums").write_text("0000000005 : 0000009000")
    sandbox.set_rules(rule('{ do = "logout", text = "wrong password" }', "A", "nth = 2"))
    with StockClient(tmp_path, sandbox.venue.order_entry_port, "OLD", reset="N", stored=True) as client:
        trade(client)
        assert (client.logons[-1], client.rejected) == (("received", 9_001, False), [])
    assert [it["Text"] for it in sandbox.venue.list_received("5")[:1]] == [
        "MsgSeqNum too low, expecting 9000 but received 20"
    ]
    assert sandbox.venue.list_received("2") == []
