"""Normalizes the display names of participants, and finds those that could be mistaken for another (decision 214).

Unicode's tables differ between Python versions. These rules therefore apply when a name is set, and not when a record
is read.
"""

import re
import unicodedata
from collections.abc import Iterable, Iterator
from functools import lru_cache

from ordinal.exchange.records.tables import Problem, format_value
from ordinal.exchange.records.trading.entities import DISPLAY_NAME_CHARACTERS, Participant
from ordinal.exchange.reference.venue_state import VenueState

_MARKS_PER_LETTER = 4
"""Burmese, Tibetan and pointed Hebrew need this many."""
_CACHED_NAMES = 65_536

_DROPPED = re.compile(
    "[\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u200b\u200e\u200f\u2060-\u2064\u2800\u3164\ufeff\uffa0\ufffc]"
)
"""Characters that show nothing, and that no name needs. Keyboards and pasted text bring some of them along."""
_JOINERS = re.compile("[\u180b-\u180f\u200c\u200d\ufe00-\ufe0f\U000e0020-\U000e007f\U000e0100-\U000e01ef]+")
"""Characters that only select the shape of their neighbours: joiners, variation selectors and the tags of flags."""
_JOINERS_IN_A_ROW = 6
"""The flag of Scotland has this many."""
_EMOJI = range(0x1F000, 0x1FB00)
"""A phone may have emoji that this Python does not know yet."""

_LOOK_ALIKES = str.maketrans(
    {
        unicodedata.lookup(f"{prefix} {name}"): letter
        for prefix, pairs in {
            "CYRILLIC CAPITAL LETTER": "A=A,VE=B,ES=C,IE=E,EN=H,BYELORUSSIAN-UKRAINIAN I=I,JE=J,KA=K,EM=M,O=O,ER=P,"
            "QA=Q,DZE=S,TE=T,WE=W,HA=X,U=Y,STRAIGHT U=Y",
            "CYRILLIC SMALL LETTER": "A=a,ES=c,KOMI DE=d,IE=e,SHHA=h,BYELORUSSIAN-UKRAINIAN I=i,JE=j,PALOCHKA=l,O=o,"
            "ER=p,QA=q,DZE=s,IZHITSA=v,WE=w,HA=x,U=y",
            "CYRILLIC LETTER": "PALOCHKA=I",
            "GREEK CAPITAL LETTER": "ALPHA=A,BETA=B,EPSILON=E,ETA=H,IOTA=I,KAPPA=K,MU=M,NU=N,OMICRON=O,RHO=P,TAU=T,"
            "CHI=X,UPSILON=Y,ZETA=Z",
            "GREEK SMALL LETTER": "ALPHA=a,IOTA=i,OMICRON=o,RHO=p,UPSILON=u,NU=v",
            "ARMENIAN CAPITAL LETTER": "OH=O,TIWN=S,SEH=U",
            "ARMENIAN SMALL LETTER": "HO=h,VO=n,OH=o,SEH=u",
            "LATIN SMALL LETTER": "ALPHA=a,SCRIPT G=g,DOTLESS I=i,DOTLESS J=j",
            "ARABIC LETTER": "FARSI YEH=\u064a,KEHEH=\u0643",
        }.items()
        for name, letter in (pair.split("=") for pair in pairs.split(","))
    }
    | dict.fromkeys("\u2010\u2012\u2013\u2014\u2212", "-")
    | dict.fromkeys("\u2018\u2019\u02bc", "'")
    | {"\N{ARABIC TATWEEL}": ""}
)
_SAME_SHAPE = str.maketrans("I1|0", "lllO")
"""Applied without folding the case, so that Ian and Lan stay two names."""


def normalize_name(text: str) -> str:
    """Return a display name as it is stored. Raise ValueError with a sentence for the person who has typed it."""
    visible = _DROPPED.sub("", text)
    if not all(map(_is_allowed, visible.strip())) or any(
        len(it) > _JOINERS_IN_A_ROW for it in _JOINERS.findall(visible)
    ):
        raise ValueError("This name has a hidden or special character. Type it again, without pasting.")
    name = unicodedata.normalize("NFC", " ".join(visible.split()))
    if not any(unicodedata.category(it)[0] in "LNS" or ord(it) in _EMOJI for it in name):
        raise ValueError("Type a name with at least one letter, digit or emoji.")
    if len(name) > DISPLAY_NAME_CHARACTERS:
        raise ValueError(f"This name is too long. Use at most {DISPLAY_NAME_CHARACTERS} characters.")
    if _has_stray_marks(name):
        raise ValueError("This name has too many accents, or one without a letter. Type it in plain letters.")
    return name


def _is_allowed(character: str) -> bool:
    category = unicodedata.category(character)
    is_printable = category[0] != "C" and category not in ("Zl", "Zp")
    return is_printable or ord(character) in _EMOJI or bool(_JOINERS.match(character))


def _has_stray_marks(name: str) -> bool:
    """Return whether a name starts with a combining mark, or stacks so many that it would cover the next line."""
    stack: list[str] = []
    for index, character in enumerate(unicodedata.normalize("NFD", _JOINERS.sub("", name))):
        if unicodedata.category(character) not in ("Mn", "Me"):
            stack.clear()
        elif index == 0 or character in stack or len(stack) == _MARKS_PER_LETTER:
            return True
        else:
            stack.append(character)
    return False


@lru_cache(_CACHED_NAMES)
def _list_forms(name: str) -> tuple[str, ...]:
    """Return the forms in which a name is compared. Two names that share one could be mistaken for each other."""
    plain = "".join(unicodedata.normalize("NFKD", _JOINERS.sub("", name)).split())
    latin = plain.translate(_LOOK_ALIKES)
    folded = (it.casefold().replace("i\N{COMBINING DOT ABOVE}", "i") for it in (plain, latin))
    return *folded, f"shape {latin.translate(_SAME_SHAPE)}"


class TakenNames:
    """The names and display names of some participants."""

    def __init__(self, participants: Iterable[Participant]) -> None:
        self._owners: dict[str, list[str]] = {}
        for participant in participants:
            self.add(participant.name, participant.name)
            if participant.display_name is not None:
                self.add(participant.display_name, participant.name)

    def add(self, name: str, owner: str) -> None:
        """Note that the participant `owner` is known by a name."""
        for form in _list_forms(name):
            self._owners.setdefault(form, []).append(owner)

    def find_owner(self, name: str, other_than: str = "") -> str | None:
        """Return a participant for which a name could be mistaken."""
        owners = (owner for form in _list_forms(name) for owner in self._owners.get(form, ()))
        return next((owner for owner in owners if owner != other_than), None)


def check_display_names(state: VenueState, given: Iterable[Participant]) -> tuple[dict[str, str], list[Problem]]:
    """Return the normalized display names that are new, by participant, and what is wrong with any new name."""
    shown = {name: record.participant.display_name for name, record in state.participants.items()}
    added, renamed, problems = [], {}, []
    for each in given:
        added += [] if each.name in shown else [each.name]
        if each.display_name is not None and each.display_name != shown.get(each.name):
            try:
                renamed[each.name] = normalize_name(each.display_name)
            except ValueError as error:
                problems.append(Problem(f"participant[{each.name}].display_name", str(error)))
        shown[each.name] = renamed.get(each.name, each.display_name)
    if (added or renamed) and any(shown.values()):
        problems += _find_mistakable(shown, added, renamed)
    return renamed, problems


def _find_mistakable(shown: dict[str, str | None], added: list[str], renamed: dict[str, str]) -> Iterator[Problem]:
    """`shown` has every participant with its display name, as they will be."""
    taken = TakenNames(())
    for name, display_name in shown.items():
        if display_name is not None:
            taken.add(display_name, name)
    for name in added:
        if (owner := taken.find_owner(name, name)) is not None and owner not in renamed:
            message = f"looks like the display_name of {owner}; choose another name, or rename {owner} first"
            yield Problem(f"participant[{name}]", message, is_conflict=True)
    for name in shown:
        taken.add(name, name)
    for name, display_name in renamed.items():
        if (owner := taken.find_owner(display_name, name)) is not None:
            message = f"{format_value(display_name)} is or looks like the name of {owner}; choose another"
            yield Problem(f"participant[{name}].display_name", message, is_conflict=True)
