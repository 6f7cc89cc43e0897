"""`ordinal dictionary`: the table of messages as data dictionaries of QuickFIX."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final
from xml.etree import ElementTree

from gateway.fix.dictionary.dialect import Dialect
from gateway.fix.dictionary.message_table import (
    APPLICATION_MESSAGES,
    HEADER,
    TRAILER,
    Message,
    Part,
    Port,
    fields,
    messages,
    parts,
)
from gateway.fix.dictionary.version import Version

_NAMES: Final = {
    Version.FIX_4_2: ("FIX42", {"type": "FIX", "major": "4", "minor": "2", "servicepack": "0"}),
    Version.FIX_4_4: ("FIX44", {"type": "FIX", "major": "4", "minor": "4", "servicepack": "0"}),
    Version.FIX_5_0_SP2: ("FIX50SP2", {"type": "FIX", "major": "5", "minor": "0", "servicepack": "2"}),
}
_FIXT: Final = ("FIXT11", {"type": "FIXT", "major": "1", "minor": "1", "servicepack": "0"})


def quickfix_dictionaries(version: Version, dialect: Dialect, port: Port) -> dict[str, str]:
    """The XML that QuickFIX, QuickFIX/J and QuickFIX/n read, by the usual name of its file.

    One is a DataDictionary; of FIX 5.0 SP2 there are two, TransportDataDictionary and AppDataDictionary.
    """
    at_port = APPLICATION_MESSAGES[port]
    told = [message for message in messages(version, dialect) if message.is_admin or message.msg_type in at_port]
    frame = parts(HEADER, version), parts(TRAILER, version)
    if version is not Version.FIX_5_0_SP2:
        return dict([_dictionary(*_NAMES[version], version, dialect, frame, told)])
    session = [message for message in told if message.is_admin]
    application = [message for message in told if not message.is_admin]
    return dict(
        [
            _dictionary(*_FIXT, version, dialect, frame, session),
            _dictionary(*_NAMES[version], version, dialect, ((), ()), application),
        ]
    )


def _dictionary(
    name: str,
    attributes: Mapping[str, str],
    version: Version,
    dialect: Dialect,
    frame: tuple[Sequence[Part], Sequence[Part]],
    told: Iterable[Message],
) -> tuple[str, str]:
    header, trailer = frame
    known = {field.number: field for field in fields(version, dialect)}
    names = {number: field.name for number, field in known.items()}
    root = ElementTree.Element("fix", dict(attributes))
    used = _add(ElementTree.SubElement(root, "header"), header, names)
    listed = ElementTree.SubElement(root, "messages")
    for message in told:
        category = "admin" if message.is_admin else "app"
        element = ElementTree.SubElement(
            listed, "message", name=message.name, msgtype=message.msg_type, msgcat=category
        )
        used |= _add(element, message.parts, names)
    used |= _add(ElementTree.SubElement(root, "trailer"), trailer, names)
    ElementTree.SubElement(root, "components")
    described = ElementTree.SubElement(root, "fields")
    for number in sorted(used):
        field = known[number]
        element = ElementTree.SubElement(described, "field", number=str(number), name=field.name, type=field.type)
        for value, value_name in field.values.items():
            ElementTree.SubElement(element, "value", enum=value, description=value_name)
    ElementTree.indent(root)
    return f"{name}.xml", ElementTree.tostring(root, encoding="unicode") + "\n"


def _add(element: ElementTree.Element, places: Iterable[Part], names: Mapping[int, str]) -> set[int]:
    """Put the places into an element; the tags that they need."""
    used = set()
    for place in places:
        kind = "group" if place.parts else "field"
        required = "Y" if place.required else "N"
        child = ElementTree.SubElement(element, kind, name=names[place.tag], required=required)
        used |= {place.tag, *_add(child, place.parts, names)}
    return used
