import pytest

from exchange.decoding.decoder import Decoder
from exchange.ledger.transactor.transactor import Transactor
from exchange.market_data.decoder import MarketDataDecoder
from exchange.matching.matcher import Matcher
from exchange.records.codec import encode
from exchange.records.trading.reference_data import LimitSet
from exchange.records.trading.rules import LATEST_RULES, RULES, Rules, find_rules


def test_rules_include_a_change_from_its_release_on() -> None:
    assert [rules.release for rules in Rules if not rules.has_close_outs] == ["1.0", "1.1"]
    assert Rules.has_close_outs.requirement.startswith("needs the rules of release 1.2;")


def test_an_unknown_number_selects_the_nearest_rules() -> None:
    assert [find_rules(number) for number in (0, 3, 99)] == [Rules.RELEASE_1_0, Rules.RELEASE_1_2, LATEST_RULES]


@pytest.mark.parametrize("create", [Matcher, MarketDataDecoder, Transactor])
def test_a_snapshot_keeps_the_number_of_a_later_release(create: type[Decoder]) -> None:
    def snapshot(decoder: Decoder) -> dict[str, bytes]:
        return {part.name: part.encode() for part in decoder.snapshot()}

    latest, later, restored = (create("clearing" if create is Transactor else "sym-1") for _ in range(3))
    latest.apply(0, "refdata", 0, 1, 1, encode(LimitSet(RULES, LATEST_RULES.value)))
    later.apply(0, "refdata", 0, 1, 1, encode(LimitSet(RULES, 99)))
    restored.restore(snapshot(later))
    assert snapshot(restored) == snapshot(later) != snapshot(latest)


def test_a_row_of_the_table_cannot_be_mistaken_for_a_venues_answer() -> None:
    with pytest.raises(TypeError, match=r"ask a venue's rules, as in `rules\.has_close_outs`"):
        bool(Rules.has_close_outs)
