"""Ingestion from a stock QuickFIX acceptor, including an outage in which the venue loses two fills."""

import json
import shutil
from datetime import UTC, datetime, timedelta
from itertools import product

import pytest

from tests.kit.ports import free_port
from tests.kit.quickfix_binding import needs_quickfix
from tests.ordinal.dropcopy.system.deployment import Deployment
from tests.ordinal.dropcopy.system.quickfix_feed import running_feed
from tests.soak import soak_after, soak_except

pytestmark = [pytest.mark.long, needs_quickfix]

CONFIG = """
source = {{ connect = "unused:1", sender_comp_id = "MEMBER", target_comp_id = "XCHG", fix_version = "{}" }}
booking.default_account = "HOUSE"
reporting.directory = "copy"
monitoring.staleness_limit_s = 600
instrument = [{{ symbol = "GOLD", multiplier = 10, fee_rate = 0.001 }}]
"""
BUY, SELL = 1, 2


def fill(number: int, side: int, quantity: int, price: int) -> dict:
    time = f"{datetime.now(UTC):%Y%m%d-%H:%M:%S.%f}"
    order = {37: f"O{number}", 1: "DESK", 55: "GOLD", 54: side, 39: 2, 151: 0, 14: quantity, 6: price}
    return order | {17: f"E{number}", 150: "F", 32: quantity, 31: price, 60: time}


def position(*amounts: str) -> list[dict]:
    names = ("quantity", "average_price", "realized_pnl", "fees")
    return [
        {
            "account": "DESK",
            "symbol": "GOLD",
            **dict(zip(names, amounts, strict=True)),
            "fees_by_currency": {"": amounts[3]},
        }
    ]


@pytest.mark.parametrize("version", soak_after(1, ["FIX.4.4", "FIX.4.2", "FIX.5.0SP2"]))
def test_reports_with_groups_and_user_defined_tags_are_booked(tmp_path, database_url, version):
    extra = {382: [{375: "B1", 437: 1}, {375: "B2", 437: 2}], 5001: "a=b", 20001: "x"}
    if version == "FIX.4.2":
        extra, bust = extra | {20: 0, 150: 2}, {20: 1}
    else:
        extra[453] = [{448: "FIRM", 452: 1, 802: [{523: "A", 803: 1}, {523: "B", 803: 2}]}, {448: "ANN", 452: 11}]
        bust = {150: "H"}
    port = free_port()
    with (
        running_feed(tmp_path, port, version) as send,
        Deployment(tmp_path, CONFIG.format(version), database_url, port) as member,
    ):
        send(fill(1, BUY, 12, 100) | extra, fill(2, BUY, 17, 99) | extra, fill(3, BUY, 3, 103) | extra)
        member.start()
        member.wait_for(lambda: "E3" in member.copied("exec_id"))
        extra[9000] = [{9001: "first"}, {9001: "second"}]
        send(fill(4, BUY, 50, 1) | extra, fill(5, SELL, 9, 101) | extra, fill(6, SELL, 4, 105) | extra)
        send(fill(7, BUY, 0, 0) | extra | bust | {19: "E4"})
        member.wait_for(member.positions, position("19", "99.75", "322.5", "45.21"))
        member.wait_until_healthy()
        member.wait_for(lambda: b"".join(member.copied("raw")).count(b"9000=2\x019001=first\x019001=second\x01"), 4)


@pytest.mark.parametrize(
    ("database_url", "remedy"),
    soak_except(
        [("postgresql", "reconcile"), ("sqlite", "accept-loss")],
        product(["sqlite", "postgresql"], ["reconcile", "accept-loss"]),
    ),
    indirect=["database_url"],
)
def test_gap_fill_over_two_fills_fails_health_until_the_operator_acts(tmp_path, database_url, remedy):
    port, reset = free_port(), datetime.now(UTC) + timedelta(hours=12)
    profile = f'name = "shared-exec-ids", reset = {{ time = "{reset:%H:%M}", time_zone = "UTC" }}'
    with Deployment(tmp_path, CONFIG.format("FIX.4.4") + f"profile = {{ {profile} }}", database_url, port) as member:
        with running_feed(tmp_path, port, "FIX.4.4") as send:
            send()
            member.start()
            send(first := fill(1, BUY, 12, 100) | {851: 1})
            member.wait_for(lambda: "E1" in member.copied("exec_id"))
            backup = (tmp_path / "copy" / "000000000001.parquet").read_bytes()
            send(second := fill(2, BUY, 8, 105) | {851: 1})
            member.wait_for(lambda: "E2" in member.copied("exec_id"))
            member.wait_until_healthy()

        # The venue fails. The member then crashes, and restarts with a reporting copy that is behind the log.
        member.wait_for(lambda: member.codes()["source"], "DISCONNECTED")
        assert member.http_statuses() == [503, 503]
        member.stop()
        (tmp_path / "copy" / "000000000001.parquet").write_bytes(backup)
        terms = [(3, BUY, 5, 107), (4, BUY, 25, 105), (5, SELL, 10, 110), (6, SELL, 5, 108)]
        fills = [first, second, *(fill(*each) | {851: 1} for each in terms)]

        with running_feed(tmp_path, port, "FIX.4.4") as send:
            send(first | {97: "Y"}, second | {97: "Y"}, fills[2], None, None, fills[5])
            member.start()
            member.wait_for(lambda: member.codes().get("trades"), "HOLE")
            member.stop()
            member.start()
            member.wait_for(member.http_statuses, [503, 503])
            recorded = member.health()["last_position"]
            fills.append(fill(7, SELL, 1, 109) | {851: 1})
            send(fills[6])
            member.wait_for(lambda: member.health()["last_position"] > recorded)
            [hole] = json.loads(member.command("status", "--json", exit_code=1))["holes"]
            assert (member.codes()["trades"], member.http_statuses()) == ("HOLE", [503, 503])
            assert member.positions() == position("25", "103", "0", "25.75")

            options = ["--hole", str(hole["id"]), "--by", "ann"]
            if remedy == "reconcile":
                rows = [",".join(str(each[tag]) for tag in (17, 54, 851, 1, 55, 32, 31, 60)) for each in fills]
                header = "exec_id,side,liquidity,account,symbol,quantity,price,transact_time"
                (tmp_path / "clearing.csv").write_text("\n".join([header, *rows]))
                member.command("reconcile", "clearing.csv", *options)
                booked, expected = "E1 E2 E3 E4 E5 E6 E7", position("34", "104", "850", "69.49")
            else:
                member.command("accept-loss", *options, "--why", "the venue has no records")
                booked, expected = "E1 E2 E3 E6 E7", position("19", "103", "310", "32.24")
            member.wait_for(member.http_statuses, [200, 200])
            member.wait_for(lambda: "E7" in member.copied("exec_id"))
            member.wait_for(member.positions, expected)
            assert sorted(each["exec_id"] for each in member.fills()) == booked.split()

        member.stop()
        copied = member.copied("position")
        assert copied == list(range(1, len(copied) + 1))
        shutil.rmtree(tmp_path / "copy")
        member.command("rebuild-reporting")
        assert set(member.copied("exec_id")) == {None, "E1", "E2", "E3", "E6", "E7"}
