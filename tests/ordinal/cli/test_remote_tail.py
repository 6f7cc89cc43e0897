"""`ordinal tail --url` reports the lost ranges that it passes."""

import msgspec
import pytest

from ordinal.api.admin_messages import AdminCall, LostRange, PartitionEntry, Streams
from ordinal.cli.remote_tail import RemoteTail
from ordinal.client import AdminClient, ApiError
from ordinal.history.tail import TailQuery


async def test_loss_is_reported_although_following_never_ends() -> None:
    async def send(call: AdminCall) -> bytes:
        if call.parameters:
            raise ApiError("unauthorized", "revoked")
        return msgspec.json.encode(Streams([PartitionEntry("sym-1", 99, ["tape"], [LostRange(7, 90)])], []))

    notices: list[str] = []
    query = TailQuery("sym-1", first=0, end=None, stream="tape", level="committed:1", follow=True, last=None)
    with pytest.raises(ApiError):
        await RemoteTail(AdminClient(send), query, False, notices.append).run(print)
    assert notices == ["sym-1: the records from position 7 were lost in a restore or an accepted loss"]
