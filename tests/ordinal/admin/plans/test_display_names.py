"""Which display names are allowed, and which count as the same."""

# ruff: noqa: RUF001

import pytest

from exchange.records.trading.entities import Participant
from exchange.records.trading.reference_data import ParticipantSet
from exchange.reference.venue_state import VenueState
from ordinal.admin.plans.display_names import TakenNames, check_display_names, normalize_name

SCOTLAND = "\U0001f3f4\U000e0067\U000e0062\U000e0073\U000e0063\U000e0074\U000e007f"
FAMILY = "👩\u200d👩\u200d👧\u200d👦"
KEPT = (
    "Ana", "O'Neil", "Nguyễn Thị", "Иван", "Νίκος", "مُحَمَّد", "علی\u200cرضا", "שָּׁלוֹם", "李明", "さくら", "김민준",
    "श्रीनिवास",
    "क्\u200dष", "น้ำผึ้ง", "လျှို့", "བསྒྲུབས", "🙂", FAMILY, SCOTLAND, "🇧🇷", "1️⃣", "❤️", "\U0001fae9", "x" * 40, "<b>=1+1</b>",
)  # fmt: skip


def test_names_in_any_script_are_kept_as_they_are() -> None:
    assert [normalize_name(name) for name in KEPT] == list(KEPT)


def test_spaces_accents_and_invisible_characters_are_normalized() -> None:
    typed = ("  Ana \u00a0 Lee\n", "Zoe\u0308", "\ufeffA\u200bn\u00ada\u200f", "山田\u3000太郎")
    assert [normalize_name(name) for name in typed] == ["Ana Lee", "Zoë", "Ana", "山田 太郎"]


@pytest.mark.parametrize(
    ("names", "problem"),
    [
        (("", " ", "\u200b", "\u200d", "\u3164", "\u2800", "\ufe0f", "\u0301", "..."), "at least one letter"),
        (("A\nB", "A\x00", "A\x1b[2J", "A\u2028B", "\u202eAna", "A\u2066B", "\ue000", "A\ud800"), "hidden or special"),
        (("A" + "\u200d" * 7,), "hidden or special"),
        (("x" * 41,), "at most 40 characters"),
        (("Z\u0300\u0301\u0302\u0303\u0304", "ก\u0e49\u0e49", "e\u0301\u200d\u0301", "\u0301Ana"), "too many accents"),
    ],
)
def test_a_name_is_rejected_with_its_remedy(names: tuple[str, ...], problem: str) -> None:
    for name in names:
        with pytest.raises(ValueError, match=problem):
            normalize_name(name)


def is_taken(name: str, held: str) -> bool:
    return (
        TakenNames(VenueState([ParticipantSet(Participant(name="ACME", display_name=held))])).find_owner(name)
        is not None
    )


def test_names_that_look_alike_count_as_the_same() -> None:
    alike = (
        ("ana lee", "Ana Lee"), ("AnaLee", "Ana Lee"), ("Ａｎａ", "Ana"), ("𝐀𝐧𝐚", "Ana"), ("A\u200dna\ufe0f", "Ana"),
        ("STRASSE", "Straße"), ("ΝΙΚΟΣ", "νικος"), ("İPEK", "ipek"), ("ｻｸﾗ", "サクラ"), ("Аnа", "Ana"), ("AIi", "Ali"),
        ("B0B", "BOB"), ("O’Neil", "O'Neil"), ("علي", "علی"), ("عـلي", "علي"), ("acme", "Ana"), ("АСМЕ", "Ana"),
    )  # fmt: skip
    assert [pair for pair in alike if not is_taken(*pair)] == []
    distinct = (("Ian", "Lan"), ("José", "Jose"), ("Ana 2", "Ana"), ("👍🏽", "👍"), ("कमल", "कमला"), ("Вера", "Vera"))
    assert [pair for pair in distinct if is_taken(*pair)] == []


def test_an_operator_is_held_to_the_same_rules() -> None:
    named = {"ACME": None, "P-1": "Ana", "P-2": "Bo"}
    state = VenueState(ParticipantSet(Participant(name=name, display_name=it)) for name, it in named.items())

    def check(**given: str | None) -> object:
        participants = [Participant(name=name.replace("_", "-"), display_name=it) for name, it in given.items()]
        renamed, problems = check_display_names(state, participants)
        return [f"{problem.key}: {problem.message}" for problem in problems] or renamed

    assert check(P_1=" ANA ", ACME="Acme") == {"P-1": "ANA", "ACME": "Acme"}
    assert check(P_1="Bo", P_2="Ana") == {"P-1": "Bo", "P-2": "Ana"}
    assert check(P_1=None, P_2="Ana") == {"P-2": "Ana"}
    assert check(P_2="ana") == ['participant[P-2].display_name: "ana" is or looks like the name of P-1; choose another']
    assert check(P_2="Acme") == [
        'participant[P-2].display_name: "Acme" is or looks like the name of ACME; choose another'
    ]
    assert check(ANA=None) == [
        "participant[ANA]: looks like the display_name of P-1; choose another name, or rename P-1 first"
    ]
    assert check(P_2="\u202eBo") == [
        "participant[P-2].display_name: This name has a hidden or special character. Type it again, without pasting."
    ]
    state.apply(ParticipantSet(Participant(name="P-1", display_name="Cy")))
    assert (check(P_2="Ana"), check(P_2="cy") != {"P-2": "cy"}) == ({"P-2": "Ana"}, True)
