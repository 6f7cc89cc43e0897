"""The stored layout of platform records and operator commands. Changing one requires a new log format."""

import msgpack
import pytest

from exchange.record_text import payload_text
from exchange.records.codec import DECODE_ERRORS, encode
from exchange.records.platform.decoder_commands import decode_decision
from exchange.records.registry import decode_record

LAYOUTS = [
    ([1, 4, "tape"], "stream_bound number=4 name=tape"),
    ([2, 4, 7, "gateway-1"], "stream_owned number=4 fencing_token=7 owner=gateway-1"),
    ([25, "ACME-1", "ana", "lost"], "session_reset session=ACME-1 who=ana why=lost"),
    ([26, "ALFA", "ana", "news"], "instrument_halted symbol=ALFA who=ana why=news"),
    ([27, "ALFA", "ana", "news"], "instrument_resumed symbol=ALFA who=ana why=news"),
    ([28, 5, "ana", "call"], "cancel_on_behalf order_position=5 who=ana why=call"),
    ([70, "sym-1", 2, 9, [["tape", 3]]], "epoch_began partition=sym-1 epoch=2 end=9 streams={name=tape end=3}"),
    ([71, "ana", "fire"], "loss_accepted who=ana why=fire"),
    (
        [72, "matcher", "sym-1", "a", "1", "0f", 10, [["sym-1", "tape", 4, 12]], 5, 6, 1, b"\xff"],
        "checkpoint decoder=matcher partition=sym-1 tag=a version=1 source_digest=0f input_end=10 "
        "outputs={partition=sym-1 stream=tape stream_end=4 partition_end=12} "
        "first_part_position=5 contents_position=6 contents_pieces=1 digest=ff",
    ),
    ([73, "book", 0, 2, b"\xff"], "snapshot_part name=book piece=0 pieces=2 data=ff"),
    (
        [74, "matcher", "sym-1", 7, "ana", "crash"],
        "position_quarantined decoder=matcher partition=sym-1 position=7 who=ana why=crash",
    ),
    (
        [75, "matcher", "sym-1", 7, "2", "0f", "ana", "fix"],
        "decoder_activated decoder=matcher partition=sym-1 position=7 version=2 source_digest=0f who=ana why=fix",
    ),
    ([76, "matcher", "sym-1", "ana", "fix"], "decoder_suspended decoder=matcher partition=sym-1 who=ana why=fix"),
    ([77, "1.log", 24, 90, "ana", "disk"], "damage_accepted file=1.log offset=24 end=90 who=ana why=disk"),
    (
        [91, 7, 1000, 3, [[0, 2], [1, "sym-1/ACME", [4, 6], True, False], [2, b"j", b"\xff"]]],
        "messages_sent first_seq_num=7 sending_time=1000 settled_inbound_seq_num=3 "
        "runs={count=2},{stream=sym-1/ACME positions=4,6 poss_resend=True replayed=False},{msg_type=6a body=ff}",
    ),
    (
        [92, "ACME-1", "hash", "0f"],
        "password_set session=ACME-1 password_hash=*** replaces=0f",
    ),
]


@pytest.mark.parametrize(("stored", "text"), LAYOUTS)
def test_stored_record_keeps_its_meaning_and_bytes(stored: list[object], text: str) -> None:
    payload = msgpack.packb(stored)
    assert payload_text(payload) == text
    assert encode(decode_record(payload)) == payload


@pytest.mark.parametrize("stored", [[99, "matcher"], [71, "ana", "fire"], [76, "matcher", "sym-1", "ana", "fix", 1]])
def test_unknown_decoder_command_is_never_ignored(stored: list[object]) -> None:
    with pytest.raises(DECODE_ERRORS):
        decode_decision(msgpack.packb(stored))
