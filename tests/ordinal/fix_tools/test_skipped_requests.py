"""A transcript passes wherever the venue's requests for an acknowledgement arrive."""

from pathlib import Path

import pytest

from ordinal.fix_tools.certify import Certification, play_all
from tests.kit.in_process_venue import venue

NAMES = {"SENDER": "ACME-1", "TARGET": "ORDINAL", "VERSION": "FIX.4.4"}
TERMS = "55=ALFA|54=1|38=5|40=2|44=1.00|59=0|60=<TIME>|"
ACCEPTED = f"150=0|39=0|151=5|14=0|6=0|37=<ANY>|17=<ANY>|{TERMS}"
TRANSCRIPT = f"""iCONNECT
I35=A|34=1|98=0|108=30|141=Y|554=demo|
E35=A|34=1|98=0|108=30|141=Y|
I35=D|11=A1|{TERMS}
E35=8|34=2|11=A1|{ACCEPTED}
iPAUSE
I35=D|11=A2|{TERMS}
E35=8|34=3|11=A2|{ACCEPTED}
I35=2|7=<IN-2>|16=3|
E35=8|34=2|43=Y|122=<TIME>|11=A1|{ACCEPTED}
E35=8|34=3|43=Y|122=<TIME>|11=A2|{ACCEPTED}
I35=5|
E35=5|34=4|
"""


@pytest.mark.parametrize("ack_delay_ms", [0, 1])
async def test_transcript_keeps_its_sequence_numbers(tmp_path: Path, ack_delay_ms: int) -> None:
    (tmp_path / "resend.fix").write_text(TRANSCRIPT)
    async with venue(ack_delay_ms=ack_delay_ms) as running:
        certification = Certification("127.0.0.1", running.port, NAMES, check_orders=False)
        assert [result.failure async for result in play_all(certification, tmp_path)] == [""]
