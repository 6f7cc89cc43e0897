"""What members see while a kill switch is active."""

from exchange.records.codec import encode
from exchange.records.trading.operator_commands import KillScope
from exchange.records.trading.reject_reasons import RejectReason
from exchange.records.trading.trade_tape import KillSwitchChanged, OrderAccepted, OrderRejected
from tests.kit.fix_client import utc_now, values
from tests.kit.in_process_venue import Venue
from tests.kit.records import kill_switch_set, participant_set
from tests.kit.symbol_partition import BUY, SymbolPartition

BLOCKED = "KILL_SWITCH: the operator has blocked order entry"


async def test_killed_session_can_only_cancel_and_request_status(running: Venue) -> None:
    killed, other = await running.logged_on("ACME-1"), await running.logged_on("ACME-2")
    for client, cl_ord_id in ((killed, "A1"), (other, "A2")):
        await client.order(cl_ord_id, "buy 10 ALFA 9.90")
        await client.frames(1)
    await running.command("sym-1", "operator", [encode(kill_switch_set(KillScope.SESSION, "ACME-1", who="jo"))])
    (canceled,) = await killed.frames(1)
    assert "|150=4|39=4|11=A1|" in canceled
    assert canceled.endswith(f"|378=8|58={BLOCKED}|")

    await killed.order("A3", "buy 10 ALFA 9.90")
    await killed.send(killed.frame("G", f"11=A4|41=A2|55=ALFA|54=1|60={utc_now()}|38=5|40=2|44=9.90|"))
    await killed.send(killed.frame("H", "11=A2|55=ALFA|54=1|"))
    await killed.cancel("A5", "A2")
    order, replace, status, cancel = await killed.frames(4)
    assert "|150=8|39=8|103=99|11=A3|" in order
    assert "|11=A4|41=A2|39=0|434=2|102=99|" in replace
    assert values([order, replace], 58) == [f"{BLOCKED} (session ACME-1)"] * 2
    assert (values([status, cancel], 150), values([status, cancel], 39)) == (["I", "4"], ["0", "4"])

    copy = await running.logged_on("ACME-DC")
    assert values(await copy.frames(4), 150) == ["0", "0", "4", "8"]


def test_switches_are_independent_and_cover_later_participants() -> None:
    partition = SymbolPartition()
    venue_switch, participant, session = (
        (KillScope.VENUE, ""),
        (KillScope.PARTICIPANT, "DUNE"),
        (KillScope.SESSION, "DUNE-1"),
    )
    for scope, name in (venue_switch, participant, session):
        partition.put("operator", kill_switch_set(scope, name, who="jo"))
    partition.put("refdata", participant_set("DUNE"))
    details = []
    for number, (scope, name) in enumerate((venue_switch, participant, session)):
        partition.restart()
        (rejected,) = partition.order("DUNE-1", f"A{number}", BUY, 1, 990)
        assert isinstance(rejected, OrderRejected)
        assert rejected.reject_reason is RejectReason.KILL_SWITCH
        details.append(rejected.detail)
        lifted = partition.put("operator", kill_switch_set(scope, name, active=False, who="jo"))
        assert list(map(type, lifted)) == [KillSwitchChanged]
    assert details == ["the venue", "participant DUNE", "session DUNE-1"]
    assert list(map(type, partition.order("DUNE-1", "B", BUY, 1, 990))) == [OrderAccepted]
