"""`ordinal dictionary`: export the message table as QuickFIX data dictionaries."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final
from xml.etree import ElementTree

from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.message_table import (
    APPLICATION_MESSAGES,
    HEADER,
    TRAILER,
    Message,
    MessagePart,
    Port,
    fields,
    messages,
    parts,
)
from gateway.messages.dictionary.wire_format import Dialect

_NAMES: Final = {
    Version.FIX_4_2: ("FIX42", {"type": "FIX", "major": "4", "minor": "2", "servicepack": "0"}),
    Version.FIX_4_4: ("FIX44", {"type": "FIX", "major": "4", "minor": "4", "servicepack": "0"}),
    Version.FIX_5_0_SP2: ("FIX50SP2", {"type": "FIX", "major": "5", "minor": "0", "servicepack": "2"}),
}
_FIXT: Final = ("FIXT11", {"type": "FIXT", "major": "1", "minor": "1", "servicepack": "0"})


def quickfix_dictionaries(version: Version, dialect: Dialect, port: Port) -> dict[str, str]:
    """Return the XML for QuickFIX, QuickFIX/J and QuickFIX/n, keyed by conventional file name.

    FIX 4.x has one DataDictionary. FIX 5.0 SP2 has a TransportDataDictionary and an AppDataDictionary.
    """
    port_types = APPLICATION_MESSAGES[port]
    included = [message for message in messages(version, dialect) if message.is_admin or message.msg_type in port_types]
    frame = parts(HEADER, version), parts(TRAILER, version)
    if version is not Version.FIX_5_0_SP2:
        return dict([_dictionary(*_NAMES[version], version, dialect, frame, included)])
    session = [message for message in included if message.is_admin]
    application = [message for message in included if not message.is_admin]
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
    frame: tuple[Sequence[MessagePart], Sequence[MessagePart]],
    included: Iterable[Message],
) -> tuple[str, str]:
    header, trailer = frame
    known = {field.number: field for field in fields(version, dialect)}
    names = {number: field.name for number, field in known.items()}
    root = ElementTree.Element("fix", dict(attributes))
    used = _add(ElementTree.SubElement(root, "header"), header, names)
    messages_element = ElementTree.SubElement(root, "messages")
    for message in included:
        category = "admin" if message.is_admin else "app"
        element = ElementTree.SubElement(
            messages_element, "message", name=message.name, msgtype=message.msg_type, msgcat=category
        )
        used |= _add(element, message.parts, names)
    used |= _add(ElementTree.SubElement(root, "trailer"), trailer, names)
    ElementTree.SubElement(root, "components")
    fields_element = ElementTree.SubElement(root, "fields")
    for number in sorted(used):
        field = known[number]
        element = ElementTree.SubElement(fields_element, "field", number=str(number), name=field.name, type=field.type)
        for value, value_name in field.values.items():
            ElementTree.SubElement(element, "value", enum=value, description=value_name)
    ElementTree.indent(root)
    return f"{name}.xml", ElementTree.tostring(root, encoding="unicode") + "\n"


def _add(element: ElementTree.Element, members: Iterable[MessagePart], names: Mapping[int, str]) -> set[int]:
    """Add fields and groups to an element. Return the tags used."""
    used = set()
    for member in members:
        kind = "group" if member.parts else "field"
        required = "Y" if member.required else "N"
        child = ElementTree.SubElement(element, kind, name=names[member.tag], required=required)
        used |= {member.tag, *_add(child, member.parts, names)}
    return used
