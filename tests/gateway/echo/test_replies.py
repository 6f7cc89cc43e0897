"""An echo venue sends back what it is sent, and an order that comes twice once."""

from gateway.echo.replies import REMEMBERED_ORDERS, SeenOrders, answer
from gateway.fix.codec.fields import split_fields
from gateway.fix.codec.messages import ApplicationMessage

HEADER = "49=US|56=THEM|34=2|52=20260105-09:00:00|"


def message(text: str, session_epoch: int = 1) -> ApplicationMessage:
    fields = split_fields(text.replace("|", "\x01").encode())
    assert isinstance(fields, dict)
    return ApplicationMessage(2, fields[b"35"], fields, session_epoch)


def said(text: str, seen: SeenOrders, session_epoch: int = 1) -> str | None:
    body = answer(message(text, session_epoch), seen)
    return None if body is None else body.replace(b"\x01", b"|").decode()


def test_the_body_comes_back_by_ascending_tag_with_its_groups_whole() -> None:
    order = "55=ALFA|453=2|448=B|447=D|448=A|447=D|11=A|95=3|96=a|b|386=0|38=007.0|"
    assert said(f"35=D|{HEADER}50=DESK|115=X|{order}", SeenOrders()) == (
        "11=A|38=007.0|55=ALFA|95=3|96=a|b|386=0|453=2|448=B|447=D|448=A|447=D|"
    )
    assert said(f"35=d|{HEADER}97=Y|323=6|320=1|", SeenOrders()) == "97=Y|320=1|323=6|"


def test_an_order_with_97_comes_back_unless_its_id_was_seen_under_these_numbers() -> None:
    seen = SeenOrders()
    again = f"35=D|{HEADER}97=Y|11=A|"
    assert [said(again, seen), said(again, seen), said(f"35=D|{HEADER}11=A|", seen)] == ["97=Y|11=A|", None, "11=A|"]
    assert [said(again, seen, 2), said(again, seen, 2)] == ["97=Y|11=A|", None]


def test_the_newest_ids_are_remembered() -> None:
    seen = SeenOrders()
    for number in range(REMEMBERED_ORDERS + 1):
        assert not seen.has(message(f"35=D|11={number}|"))
    assert [seen.has(message(f"35=D|11={number}|")) for number in (1, 0)] == [True, False]
