"""A gateway reads a user partition that is assigned to other nodes only once a session needs it (decision 270)."""

import pytest

from tests.gateway.drop_copy.copies import original, trade
from tests.kit.fix_client import values
from tests.kit.in_process_venue import Venue
from tests.kit.waiting import until

pytestmark = pytest.mark.long


async def assign_elsewhere(running: Venue, *partitions: str) -> None:
    running.read_on_demand = partitions
    await running.restart_gateway()


def list_read_partitions(running: Venue) -> list[str]:
    return sorted(running.gateway.status().user_partitions)


async def test_first_logon_opens_the_members_partition_and_gets_the_reports_that_it_has_missed(running: Venue) -> None:
    acme, bolt = await running.logged_on(), await running.logged_on("BOLT-1")
    await bolt.order("B1", "sell 10 ALFA 9.90")
    await bolt.frames(1)
    await bolt.log_off()
    await running.released("BOLT-1")
    await acme.order("A1", "buy 10 ALFA 9.90")
    await acme.frames(2)
    await assign_elsewhere(running, "user-1", "user-2")
    assert list_read_partitions(running) == []

    bolt = await running.logged_on("BOLT-1")
    assert values((await bolt.until("|150=F|"))[-1:], 11) == ["B1"]
    await bolt.order("B2", "sell 10 ALFA 9.90")
    assert values((await bolt.until("|11=B2|"))[-1:], 150) == ["0"]
    assert list_read_partitions(running) == ["user-2"]


async def test_drop_copy_opens_the_partitions_of_its_scope(running: Venue) -> None:
    expected = await trade(running, await running.logged_on(), await running.logged_on("BOLT-1"), 2)
    await assign_elsewhere(running, "user-1", "user-2")
    copies = await (await running.logged_on("ALL-DC")).frames(len(expected))
    assert sorted(map(original, copies)) == sorted(expected)
    assert list_read_partitions(running) == ["user-1", "user-2"]


async def test_wider_scope_of_a_logged_on_drop_copy_opens_a_further_partition(running: Venue) -> None:
    await running.configure("ALL-DC", scope_participants=["ACME"])
    await assign_elsewhere(running, "user-1", "user-2")
    copy = await running.logged_on("ACME-DC")
    assert list_read_partitions(running) == ["user-1"]
    await running.configure("ACME-DC", scope_participants=["ACME", "BOLT"])
    await until(lambda: list_read_partitions(running) == ["user-1", "user-2"])

    await (await running.logged_on("BOLT-1")).order("B1", "buy 10 ALFA 9.90")
    assert values(await copy.frames(1), 11) == ["B1"]


async def test_absent_drop_copy_is_measured_where_its_partition_is_read(running: Venue) -> None:
    async def visit() -> None:
        await (await running.logged_on("ACME-DC")).log_off()
        await running.released("ACME-DC")

    async def is_measured() -> bool:
        await running.gateway.unread.measure()
        status = running.gateway.status()
        assert status.unmeasured_drop_copies == 0
        return any(row.name == "ACME-DC" and row.unread is not None for row in status.sessions)

    await visit()
    await assign_elsewhere(running, "user-2")
    assert await is_measured()
    await assign_elsewhere(running, "user-1")
    assert not await is_measured()
    await visit()  # the assigned gateways leave out a client that keeps reconnecting here
    assert await is_measured()


async def test_backpressure_counts_a_fill_for_each_partition_that_is_not_read(running: Venue) -> None:
    await assign_elsewhere(running, "user-1", "user-2")
    await running.logged_on()
    assert running.gateway.intake.backpressure.fill_weight == 2
    await running.logged_on("BOLT-1")
    assert running.gateway.intake.backpressure.fill_weight == 1


async def test_wrong_password_opens_no_partition_and_is_explained_once_they_are_open(running: Venue) -> None:
    async def guess() -> list[str]:
        stranger = await running.logging_on("ALL-DC", body="98=0|108=30|141=Y|554=wrong|")
        return [frame.partition("|")[0] for frame in await stranger.until_closed()]

    await assign_elsewhere(running, "user-1", "user-2")
    assert await guess() == []
    assert list_read_partitions(running) == []

    await running.logged_on()
    await running.logged_on("BOLT-1")
    assert await guess() == ["35=5"]
