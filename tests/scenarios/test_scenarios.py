"""Runs the session transcripts against the venue's gateway. The other transcripts are for the echo server."""

from ordinal.fix_tools.certify import Certification, play_all
from tests.kit.configs import SCENARIOS
from tests.kit.in_process_venue import venue

NAMES = {"SENDER": "ACME-1", "TARGET": "ORDINAL", "PASSWORD": "demo", "VERSION": "FIX.4.4"}


async def test_every_session_transcript_passes() -> None:
    async with venue() as running:
        played = Certification("127.0.0.1", running.port, NAMES)
        outcomes = [outcome async for outcome in play_all(played, SCENARIOS / "session")]
    assert len(outcomes) == len(list((SCENARIOS / "session").glob("*.fix"))) > 0
    assert {outcome.name: outcome.failure for outcome in outcomes if outcome.failure} == {}
