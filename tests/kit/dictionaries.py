"""QuickFIX data dictionaries, both stock and the venue's own, and validation against them."""

from collections.abc import Callable, Iterator
from functools import cache
from importlib.resources import as_file, files
from pathlib import Path
from xml.etree import ElementTree

import quickfix

from ordinal.fix_tools.quickfix_dictionary import quickfix_dictionaries
from ordinal.gateway.fix.codec.framing import FrameEncoder
from ordinal.gateway.fix.dictionary.tags import Version
from ordinal.gateway.messages.dictionary.message_table import Port
from ordinal.gateway.messages.dictionary.translation import translation_to
from ordinal.gateway.messages.dictionary.wire_format import Dialect, select_wire_format
from tests.kit.reports import TIME

Dictionaries = tuple[quickfix.DataDictionary, quickfix.DataDictionary]
"""(transport, application). They are the same dictionary before FIX 5.0."""
FILES = {Version.FIX_4_2: ("FIX42",), Version.FIX_4_4: ("FIX44",), Version.FIX_5_0_SP2: ("FIXT11", "FIX50SP2")}
ExtendedDictionaries = tuple[quickfix.DataDictionary, quickfix.DataDictionary, quickfix.DataDictionary]
SPECS = Path(str(files("fixcore") / "specs"))
Members = dict[int, tuple[bool, "Members"]]
"""Maps a tag to whether it is required and, for a count tag, the members of its group."""


@cache
def stock_dictionaries(version: Version) -> Dictionaries:
    """Return the dictionaries that an engine uses by default."""
    return _read(lambda name: files("fixcore") / "specs" / f"{name}.xml", version)


def own_dictionaries(
    version: Version, dialect: Dialect, directory: Path, loaded: Port = Port.DROP_COPY
) -> Dictionaries:
    """Write the `ordinal dictionary` files of all ports, and load those of one."""
    for port in Port:
        for name, text in quickfix_dictionaries(version, dialect, port).items():
            (directory / port).mkdir(exist_ok=True)
            (directory / port / name).write_text(text)
    return _read(lambda name: directory / loaded / f"{name}.xml", version)


def _read(path_of: Callable[[str], object], version: Version) -> Dictionaries:
    read = []
    for name in FILES[version]:
        with as_file(path_of(name)) as path:  # type: ignore[arg-type]
            read.append(quickfix.DataDictionary(str(path)))
    return read[0], read[-1]


def validate_stock(dictionary: quickfix.DataDictionary, msg_type: bytes, body: bytes) -> quickfix.Message:
    """Parse and validate a message with QuickFIX. Fails if it is invalid or if a field is dropped."""
    frame = FrameEncoder(b"FIX.4.4", b"XCHG", b"ACME-DC").frame(msg_type, 2, TIME, body)
    message = quickfix.Message(frame.decode("latin-1"), dictionary, True)
    dictionary.validate(message)
    assert message.toString().count("\x01") == frame.count(b"\x01")
    return message


def validate_extended(dictionaries: ExtendedDictionaries, msg_type: bytes, body: bytes) -> None:
    """Validate a message against the stock FIX 5.0 SP2 dictionaries and our extended-dialect dictionary."""
    *dictionaries, own = dictionaries
    validate_stock(own, msg_type, body)
    frame = FrameEncoder(b"FIXT.1.1", b"XCHG", b"ACME-DC").frame(msg_type, 2, TIME, body)
    message = quickfix.Message(frame.decode("latin-1"), *dictionaries, True)
    quickfix.DataDictionary.validate(message, *dictionaries)
    assert message.toString().count("\x01") == frame.count(b"\x01")


def translate(version: Version, msg_type: bytes, body: bytes, dialect: Dialect = Dialect.STRICT) -> tuple[bytes, bytes]:
    translation = translation_to(select_wire_format(version.begin_string, dialect.value, None))
    assert translation is not None
    return translation.translate(msg_type, body)


def validate_in(version: Version, msg_type: bytes, body: bytes) -> None:
    """Assert that QuickFIX accepts the message in this version and drops no field."""
    dictionaries = stock_dictionaries(version)
    frame = FrameEncoder(version.begin_string.encode(), b"XCHG", b"CL1").frame(msg_type, 2, TIME, body)
    if version is Version.FIX_5_0_SP2:
        message = quickfix.Message(frame.decode("latin-1"), *dictionaries, True)
        quickfix.DataDictionary.validate(message, *dictionaries)
    else:
        message = quickfix.Message(frame.decode("latin-1"), dictionaries[0], True)
        dictionaries[0].validate(message)
    assert message.toString().count("\x01") == frame.count(b"\x01")


class Stock:
    """The stock dictionary of a version, loaded from one or two XML files."""

    def __init__(self, version: Version) -> None:
        texts = [(files("fixcore") / "specs" / f"{name}.xml").read_bytes() for name in FILES[version]]
        self._roots = [ElementTree.fromstring(text) for text in texts]
        self.fields = {field.attrib["name"]: field for field in self._all("fields/field")}
        self._components = {component.get("name"): component for component in self._all("components/component")}
        self.messages = {message.get("msgtype"): self._members(message) for message in self._all("messages/message")}
        self.header, self.trailer = (self._members(next(self._all(name))) for name in ("header", "trailer"))

    def _all(self, path: str) -> Iterator[ElementTree.Element]:
        return (element for root in self._roots for element in root.iterfind(path))

    def _members(self, element: ElementTree.Element, required: bool = True) -> Members:
        found: Members = {}
        for member in element:
            is_required = required and member.get("required") == "Y"
            if member.tag == "component":
                found |= self._members(self._components[member.get("name")], is_required)
            else:
                tag = int(self.fields[member.attrib["name"]].attrib["number"])
                found[tag] = is_required, self._members(member)
        return found


stock_of = cache(Stock)
