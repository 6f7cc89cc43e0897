"""QuickFIX data dictionaries, both stock and the venue's own, and validation against them."""

from collections.abc import Iterator
from functools import cache
from importlib.resources import files
from pathlib import Path
from xml.etree import ElementTree

import quickfix

from gateway.fix.codec.framing import FrameEncoder
from gateway.fix.dictionary.tags import Version
from gateway.messages.dictionary.message_table import Port
from gateway.messages.dictionary.translation import translation_to
from gateway.messages.dictionary.wire_format import Dialect, select_wire_format
from ordinal.fix_tools.quickfix_dictionary import quickfix_dictionaries
from tests.kit.reports import TIME
from tests.kit.wire import framed, stamp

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
    return _load(SPECS, version)


def own_dictionaries(
    version: Version, dialect: Dialect, directory: Path, loaded: Port = Port.DROP_COPY
) -> Dictionaries:
    """Write the `ordinal dictionary` files of all ports, and load those of one."""
    for port in Port:
        for name, text in quickfix_dictionaries(version, dialect, port).items():
            (directory / port).mkdir(exist_ok=True)
            (directory / port / name).write_text(text)
    return _load(directory / loaded, version)


def _load(directory: Path, version: Version) -> Dictionaries:
    loaded = [quickfix.DataDictionary(str(directory / f"{name}.xml")) for name in FILES[version]]
    return loaded[0], loaded[-1]


def validate_frame(frame: bytes, *dictionaries: quickfix.DataDictionary) -> quickfix.Message:
    """Parse and validate a frame with one dictionary or with `Dictionaries`. Fail if QuickFIX drops a field."""
    if b"\x0135=1\x01" in frame:  # a TestRequest can follow any report, and is not in an application's dictionary
        dictionaries = dictionaries[:1]
    message = quickfix.Message(frame.decode(), *dictionaries, True)  # the binding encodes it as UTF-8 again
    quickfix.DataDictionary.validate(message, dictionaries[0], dictionaries[-1])
    assert message.toString().count("\x01") == frame.count(b"\x01")
    return message


def validate_report(report: str, version: Version) -> None:
    """Validate a message from `SansIoVenue`, which has no header, against the stock dictionaries."""
    text = report.replace("|", f"|49=XCHG|56=CL1|34=2|52={stamp(0)}|", 1)
    validate_frame(framed(text, version.begin_string), *stock_dictionaries(version))


def validate_stock(dictionary: quickfix.DataDictionary, msg_type: bytes, body: bytes) -> quickfix.Message:
    """Validate the body of a FIX 4.4 message."""
    return validate_frame(FrameEncoder(b"FIX.4.4", b"XCHG", b"ACME-DC").frame(msg_type, 2, TIME, body), dictionary)


def validate_extended(dictionaries: ExtendedDictionaries, msg_type: bytes, body: bytes) -> None:
    """Validate a body against the stock FIX 5.0 SP2 dictionaries and our extended-dialect dictionary."""
    *stock, own = dictionaries
    validate_stock(own, msg_type, body)
    validate_frame(FrameEncoder(b"FIXT.1.1", b"XCHG", b"ACME-DC").frame(msg_type, 2, TIME, body), *stock)


def validate_in(version: Version, msg_type: bytes, body: bytes) -> None:
    """Validate a body against the stock dictionaries of a version."""
    frame = FrameEncoder(version.begin_string.encode(), b"XCHG", b"CL1").frame(msg_type, 2, TIME, body)
    validate_frame(frame, *stock_dictionaries(version)[: len(FILES[version])])


def translate(version: Version, msg_type: bytes, body: bytes, dialect: Dialect = Dialect.STRICT) -> tuple[bytes, bytes]:
    translation = translation_to(select_wire_format(version.begin_string, dialect.value, None))
    assert translation is not None
    return translation.translate(msg_type, body)


class Stock:
    """The stock dictionary of a version, loaded from one or two XML files."""

    def __init__(self, version: Version, directory: Path = SPECS) -> None:
        texts = [(directory / f"{name}.xml").read_bytes() for name in FILES[version]]
        self.roots = [ElementTree.fromstring(text) for text in texts]
        self.fields = {field.attrib["name"]: field for field in self._all("fields/field")}
        self._components = {component.get("name"): component for component in self._all("components/component")}
        self._members = cache(self._read_members)  # many messages share a component
        self.messages = {message.get("msgtype"): self._members(message) for message in self._all("messages/message")}
        self.header, self.trailer = (self._members(next(self._all(name))) for name in ("header", "trailer"))

    def _all(self, path: str) -> Iterator[ElementTree.Element]:
        return (element for root in self.roots for element in root.iterfind(path))

    def _read_members(self, element: ElementTree.Element, required: bool = True) -> Members:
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
