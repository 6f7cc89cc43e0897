"""Builds the data dictionaries with which the venue parses and validates its members' messages."""

from dataclasses import replace
from typing import Final

from ordinal.gateway.fix.dictionary.data_dictionary import DataDictionary, GroupDefinition, MessageDefinition
from ordinal.gateway.fix.dictionary.tags import APPLICATION_MSG_TYPES, Tag
from ordinal.gateway.fix.dictionary.version import Version
from ordinal.gateway.messages.dictionary.dialect import Dialect
from ordinal.gateway.messages.dictionary.field_table import FIELDS
from ordinal.gateway.messages.dictionary.group_table import GROUPS
from ordinal.gateway.messages.dictionary.message_table import inbound_messages
from ordinal.gateway.messages.dictionary.table_syntax import expand_ranges, split_rows

_STANDARD_TAGS: Final = """
* 22 48 54 55 65 106 107 167 200-202 206 207 223-228 231 239 240 255 348-351 454 460 461 470-472 541 543 667 691 762
  864 873-876 947
D 1 11-13 15 18 21 23 38 40 44 47 58-60 63 64 70 75-78 81 99 100 109-111 114 117 120 121 126 140 152 168 192 193 203-205
  210 211 218 220-222 229 232 235 236 354 355 376 377 386 388 389 423 427 432 439 440 453 468 469 479-481 494 497 513
  516 522 526 528 529 544 581-583 589-591 635 640 660 662 663 696-699 701 711 761 768 775 788 797 835-838 840-844
  846-849 854 898 913-919
F 1 11 37 38 41 58 60 66 76 100 109 152 205 354 355 376 377 453 468 469 516 526 581 583 586 660 711 788 898 913-919
G 1 11-13 15 18 21 37 38 40 41 44 47 58-60 63 64 66 70 75-78 99 100 109-111 114 120 121 126 152 168 192 193 203-205 210
  211 218 220-222 229 232 235 236 354 355 376 377 386 388 389 423 427 432 439 440 453 468 469 479-481 494 497 513 516
  522 526 528 529 544 581-583 586 589-591 635 640 660 662 663 696-699 701 711 761 768 775 788 835-838 840-844 846-849
  854 898 913-919
H 1 11 37 76 109 205 453 526 583 660 711 788 790 898 913-919
q 1 11 58 60 241-247 256 305-313 315-318 336 354 355 362-365 435 436 453 457 462 463 526 530 542 592-595 625 763 810
  877-879 882-887 941
AF 1 241-247 256 305-313 315-318 336 362-365 435 436 453 457 462 463 542 584 585 592-595 625 660 763 810 877-879
  882-887 941
AD 11 17 37 58 150 263 336 354 355 442 453 527 555 568 569 571 573 578-580 625 668 711 715 725 726 788 818 820 828-830
  855 869 870 880 898 913-919 943
V 286 386 453 546 547 812 815
e 15 205 336 555 625 668 711 788 869 870 898 913-919
x 15 58 336 354 355 555 625 668 711 788 869 870 898 913-919
BW 58 354 355 453
A 384
"""
"""The tags that FIX 4.2 and FIX 4.4 define for each request, and those of them that FIX 5.0 SP2 adds to V and e.

They pass session-level validation even if unsupported, and may then get a business-level reject. `*` stands for every
MsgType here except A and BW, which name no instrument.
"""

_RELATED_SYMBOL_TAGS: Final = """
15 63 64 205 218 220-222 271 336 537 555 662 663 668 699 711 761 788 869 870 898 913-919 965-971 996 997 1018 1049 1079
1146 1147 1151 1184-1186 1191-1200 1227 1242 1244 1435 1439 1449-1452 1457 1458 1478-1483 1500 1513 1524 1525 1527 1575
1577 1580 1581 1647 1678 1687 1697 1698 1716 1717 1739 1787 1866 1938-1970 1976 2001 2002 2140-2145 2210 2304 2353
2574-2579 2600-2603 2681 2685 2714-2716 2728-2732 2734-2738 2746 2752 2753 2879 2891 2897 2904-2907 2950 2952 2962 40019
40022 40040 40042 40046 40049 40090 40181 40204 40278 40921 40922 41087-41092 41094 41096 41106-41116 41118-41137 41140
41142-41152 41230 41232-41236 42296 42590-42597 42775 42777-42783
"""
"""The members of NoRelatedSym(146) in a MarketDataRequest of any version, other than those of `*`."""

_FIX_5_0_SP2: Final = b"9"
"""The only ApplVerID(1128) that the venue accepts."""
_UNCHECKED_TAGS: Final = (b"797", b"1347")
"""CopyMsgIndicator is ignored, and an invalid ApplReqType gets a business-level reject."""


def _build_dictionary(version: Version) -> DataDictionary:
    standard = {msg_type: frozenset(expand_ranges(texts)) for msg_type, *texts in split_rows(_STANDARD_TAGS)}
    # NoRelatedSym has a different layout in each message type, so it is not among GROUPS.
    market_data_groups = GROUPS | {
        b"146": GroupDefinition(Tag.SYMBOL, standard["*"].union(expand_ranges(_RELATED_SYMBOL_TAGS.split())), GROUPS),
        b"267": GroupDefinition(b"269", frozenset((b"269",)), GROUPS),
    }
    messages = {}
    for message in inbound_messages(version, Dialect.EXTENDED):
        tags = frozenset(b"%d" % part.tag for part in message.parts).union(standard.get(message.msg_type, ()))
        if not message.is_admin and message.msg_type != "BW":
            tags |= standard["*"]
        required = tuple(b"%d" % part.tag for part in message.parts if part.required)
        groups = market_data_groups if message.msg_type == "V" else GROUPS
        messages[message.msg_type.encode()] = MessageDefinition(tags, required, groups)
    fields = FIELDS | {tag: replace(FIELDS[tag], type="STRING") for tag in _UNCHECKED_TAGS}
    if version is not Version.FIX_5_0_SP2:
        # The report must repeat the scope of a mass cancel, and FIX 4.4 defines only these.
        fields[Tag.MASS_CANCEL_REQUEST_TYPE] = replace(fields[Tag.MASS_CANCEL_REQUEST_TYPE], values=tuple("1234567"))
    return DataDictionary(
        version.begin_string.encode(), _FIX_5_0_SP2, fields, messages, APPLICATION_MSG_TYPES[version], GROUPS
    )


VENUE_DICTIONARIES: Final = {version.begin_string.encode(): _build_dictionary(version) for version in Version}
"""The dictionary of inbound messages for each BeginString(8)."""
