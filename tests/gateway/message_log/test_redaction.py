"""Credentials are masked wherever the input is split, and the frame stays as valid or as garbled as it was."""

import pytest

from gateway.message_log.redaction import Redactor
from tests.kit.fix_client import framed

HEARTBEAT = framed("35=0|34=2|")


def redact(*reads: bytes) -> bytes:
    redactor = Redactor()
    return b"".join(map(redactor.redact, reads)) + redactor.finish()


def redact_in_every_split(data: bytes) -> set[bytes]:
    halves = {redact(data[:at], data[at:]) for at in range(len(data))}
    return halves | {redact(*(data[at : at + 1] for at in range(len(data))))}


@pytest.mark.parametrize(
    ("sent", "logged"),
    [
        ("553=me|554=secret|925=newer|108=30|", "553=**|554=******|925=*****|108=30|"),
        ("95=12|96=a|10=000|1=x|141=Y|", "95=12|96=************|141=Y|"),
        ("1401=3|1402=a|b|1403=1|1404=c|141=Y|", "1401=3|1402=***|1403=1|1404=*|141=Y|"),
        ("90=1|91=a|93=1|89=b|", "90=1|91=*|93=1|89=*|"),
        ("54=1|789=5|196=a|391=b|", "54=1|789=5|196=a|391=b|"),
        ("554=se|cret|108=30|", "554=*******|108=30|"),
        ("554=|108=30|", "554=|108=30|"),
        ("108=30554=secret|141=Y|", "108=30554=******|141=Y|"),
        ("108=30;554=secret;141=Y|", "108=30;554=************|"),
        ("95=696=secret|141=Y|", "95=696=************|"),
        ("96=se|1=cret|141=Y|", "96=***************|"),
        ("95=1|96=se|1=cret|141=Y|", "95=1|96=***************|"),
    ],
)
def test_credentials_are_masked_and_the_frame_stays_valid(sent: str, logged: str) -> None:
    assert redact_in_every_split(framed(f"35=A|{sent}") + HEARTBEAT) == {framed(f"35=A|{logged}") + HEARTBEAT}


def test_wrong_checksum_stays_wrong_by_the_same_amount() -> None:
    assert (framed("35=A|554=ab|")[-7:], framed("35=A|554=**|")[-7:]) == (b"10=129\x01", b"10=018\x01")
    sent = b"8=FIX.4.4\x019=12\x0135=A\x01554=ab\x0110=130\x01"
    assert redact_in_every_split(sent) == {b"8=FIX.4.4\x019=12\x0135=A\x01554=**\x0110=019\x01"}


def test_input_that_ends_inside_a_credential_is_masked() -> None:
    assert redact_in_every_split(b"junk 554=secret-word") == {b"junk 554=***********"}
