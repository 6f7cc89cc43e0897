"""Normalizes the display names of participants, and finds those that could be mistaken for another.

Unicode's tables differ between Python versions. These rules therefore apply when a name is set, and not when a record
is read.
"""

import re
import unicodedata
from collections import ChainMap
from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from weakref import WeakKeyDictionary

from exchange.records.tables import Problem, format_value
from exchange.records.trading.entities import DISPLAY_NAME_CHARACTERS, Participant
from exchange.reference.venue_state import VenueState
from exchange.runtime.reasons import reason_of

_MARKS_PER_LETTER = 4
"""The most combining marks that one letter may have. Burmese, Tibetan and pointed Hebrew need this many."""

_DROPPED = re.compile(
    "[\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u200b\u200e\u200f\u2060-\u2064\u2800\u3164\ufeff\uffa0\ufffc]"
)
"""The invisible characters that are removed from a name. No name needs them, but keyboards and pasted text add some."""
_JOINERS = re.compile("[\u180b-\u180f\u200c\u200d\ufe00-\ufe0f\U000e0020-\U000e007f\U000e0100-\U000e01ef]+")
"""Characters that only select the shape of their neighbours: joiners, variation selectors and the tags of flags."""
_JOINERS_IN_A_ROW = 6
"""The most `_JOINERS` that may follow each other. The emoji for the flag of Scotland has this many."""
_EMOJI = range(0x1F000, 0x1FB00)
"""The code points that are accepted as emoji, even if unassigned. A phone may have newer emoji than this Python."""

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
"""Maps the ASCII characters that look alike to one of them.

It is applied without case folding, so that Ian and Lan stay two different names.
"""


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


def _list_forms(name: str) -> tuple[str, ...]:
    """Return the normalized forms of a name. Two names that have a form in common could be mistaken for each other."""
    plain = "".join(unicodedata.normalize("NFKD", _JOINERS.sub("", name)).split())
    latin = plain.translate(_LOOK_ALIKES)
    folded = (it.casefold().replace("i\N{COMBINING DOT ABOVE}", "i") for it in (plain, latin))
    return *folded, f"shape {latin.translate(_SAME_SHAPE)}"


class _Index:
    """All past and present names of participants. `entries` maps each normalized form to (participant, name) pairs."""

    def __init__(self) -> None:
        self.entries: dict[str, list[tuple[str, str]]] = {}
        self.end = 0
        """The number of entries of `VenueState.naming` that have been indexed."""

    def add(self, participant: str, name: str) -> None:
        for form in set(_list_forms(name)):
            self.entries.setdefault(form, []).append((participant, name))


_INDEXES: WeakKeyDictionary[VenueState, _Index] = WeakKeyDictionary()
"""The cached index of each state. It is updated incrementally, so that a join is no slower in a large venue."""


class TakenNames:
    """The names and display names of a venue's participants, and those that a plan is about to give."""

    def __init__(self, state: VenueState) -> None:
        self._held, self._planned = _INDEXES.setdefault(state, _Index()), _Index()
        for participant, name in state.naming[self._held.end :]:
            self._held.add(participant, name)
        self._held.end = len(state.naming)
        self._display_names = ChainMap[str, str | None]({})
        self._display_names.maps.append(state.display_names)  # type: ignore[arg-type]  # it is only read

    def plan(self, participant: str, display_name: str | None) -> None:
        """Note that a participant will exist, and have this display name."""
        self._display_names[participant] = display_name
        for name in filter(None, (participant, display_name)):
            self._planned.add(participant, name)

    def find_owner(self, name: str, other_than: str = "", only_displayed: bool = False) -> str | None:
        """Return a participant whose name or display name looks like `name`, if any.

        The participant `other_than` is ignored. With `only_displayed`, only display names are compared.
        """
        for index, form in product((self._held, self._planned), _list_forms(name)):
            for owner, taken in index.entries.get(form, ()):
                is_in_use = taken == self._display_names.get(owner) or (taken == owner and not only_displayed)
                if is_in_use and owner != other_than:
                    return owner
        return None


def check_display_names(state: VenueState, given: Sequence[Participant]) -> tuple[dict[str, str], list[Problem]]:
    """Return the new display names, normalized and by participant, and the problems with any new name."""
    renamed, problems = {}, []
    for each in given:
        if each.display_name is not None and each.display_name != state.display_names.get(each.name):
            try:
                renamed[each.name] = normalize_name(each.display_name)
            except ValueError as error:
                problems.append(Problem(f"participant[{each.name}].display_name", reason_of(error)))
    if renamed or state.display_names:
        problems += _find_mistakable(state, given, renamed)
    return renamed, problems


def _find_mistakable(state: VenueState, given: Sequence[Participant], renamed: Mapping[str, str]) -> Iterator[Problem]:
    taken = TakenNames(state)
    for each in given:
        taken.plan(each.name, renamed.get(each.name, each.display_name))
    for name in (each.name for each in given if each.name not in state.participants):
        if (owner := taken.find_owner(name, name, only_displayed=True)) is not None and owner not in renamed:
            message = f"looks like the display_name of {owner}; choose another name, or rename {owner} first"
            yield Problem(f"participant[{name}]", message, is_conflict=True)
    for name, display_name in renamed.items():
        if (owner := taken.find_owner(display_name, name)) is not None:
            message = f"{format_value(display_name)} is or looks like the name of {owner}; choose another"
            yield Problem(f"participant[{name}].display_name", message, is_conflict=True)
