"""Loads a counterparty's data dictionary from the XML format of QuickFIX, QuickFIX/J and QuickFIX/n."""

from pathlib import Path
from typing import Final, NamedTuple
from xml.etree.ElementTree import Element, ParseError, parse

from gateway.fix.dictionary.data_dictionary import (
    FIXT,
    DataDictionary,
    FieldDefinition,
    GroupDefinition,
    MessageDefinition,
)
from gateway.fix.dictionary.tags import ADMIN_MSG_TYPES, DATA_TAGS

_APPL_VER_IDS: Final = {
    "FIX.4.0": b"2", "FIX.4.1": b"3", "FIX.4.2": b"4", "FIX.4.3": b"5", "FIX.4.4": b"6",
    "FIX.5.0": b"7", "FIX.5.0SP1": b"8", "FIX.5.0SP2": b"9",
}  # fmt: skip
_LENGTH_TAGS: Final = {data: length for length, data in DATA_TAGS.items()}


class DictionaryError(ValueError):
    """A dictionary file is unreadable or inconsistent. The message names the file and the element."""


def load_dictionary(path: Path, transport: Path | None = None) -> DataDictionary:
    """Load a dictionary. For FIXT.1.1, `path` is the AppDataDictionary and `transport` the TransportDataDictionary.

    Raises DictionaryError.
    """
    application = _DictionaryFile(path)
    session = application if transport is None else _DictionaryFile(transport)
    if application.version not in _APPL_VER_IDS:
        raise application.error(f"version is {application.version}; use an application dictionary of FIX 4.0 to 5.0SP2")
    if transport is None and application.version.startswith("FIX.5"):
        raise application.error(f"{application.version} has no session layer; also pass the transport dictionary")
    if transport is not None and session.version.encode() != FIXT:
        raise session.error(f"version is {session.version}; use a FIXT.1.1 transport dictionary")
    header, trailer = (session.read_members(session.find_section(name)) for name in ("header", "trailer"))
    messages = {}
    for file in dict.fromkeys((application, session)):
        for element in file.find_section("messages"):
            body = file.read_members(element)
            messages[file.read_attribute(element, "msgtype").encode()] = MessageDefinition(
                frozenset(body.tags | trailer.tags),
                tuple(tag for tag, is_required in body.tags.items() if is_required),
                header.groups | body.groups,
            )
    if not messages:
        raise application.error("<messages> is empty; define at least one message")
    return DataDictionary(
        begin_string=session.version.encode(),
        appl_ver_id=None if transport is None else _APPL_VER_IDS[application.version],
        fields=session.fields | application.fields,
        messages=messages,
        standard_types=frozenset(messages) - ADMIN_MSG_TYPES,
        groups=header.groups,
        header_tags=frozenset(header.tags),
        data_tags=session.data_tags | application.data_tags,
    )


class _Members(NamedTuple):
    """The fields and groups of an XML element, with components expanded.

    `tags` maps each tag, in the order of the file, to whether it is required.
    """

    tags: dict[bytes, bool]
    groups: dict[bytes, GroupDefinition]

    def add(self, tag: bytes, is_required: bool) -> None:
        """Add a tag. If the file lists a tag twice, it is required if either listing says so."""
        self.tags[tag] = is_required or self.tags.get(tag, False)


class _DictionaryFile:
    """One dictionary file. `read_members` adds to `data_tags` whenever it finds a data field."""

    def __init__(self, path: Path) -> None:
        self._path = path
        try:
            self._root = root = parse(path).getroot()
        except OSError as error:
            raise self.error(f"cannot be opened: {error.strerror}") from error
        except ParseError as error:
            raise self.error(f"cannot be read as XML: {error}") from error
        except (LookupError, ValueError) as error:
            raise self.error("the encoding is not supported; convert the file to UTF-8") from error
        if root.tag != "fix":
            raise self.error(f"the root element is <{root.tag}>; use a QuickFIX dictionary, which starts with <fix>")
        major, minor = self.read_attribute(root, "major"), self.read_attribute(root, "minor")
        self.version = f"{root.get('type', 'FIX')}.{major}.{minor}SP{root.get('servicepack', '0')}".removesuffix("SP0")
        self.fields: dict[bytes, FieldDefinition] = {}
        self.data_tags: dict[bytes, bytes] = {}
        self._tags: dict[str, bytes] = {}
        for element in self.find_section("fields"):
            self._add_field(element)
        self._components = {self.read_attribute(it, "name"): it for it in root.iterfind("components/component")}
        self._expanded: dict[str, _Members | None] = {}
        """A cache of expanded components, by name.

        The value is None while a component is being expanded. So a lookup that finds None has found a component that
        contains itself.
        """

    def error(self, problem: str) -> DictionaryError:
        """Return an error that names this file."""
        return DictionaryError(f"{self._path}: {problem}")

    def find_section(self, name: str) -> Element:
        """Return a required child of the root element. Raises DictionaryError."""
        section = self._root.find(name)
        if section is None:
            raise self.error(f"<{name}> is missing; add it to <fix>")
        return section

    def read_attribute(self, element: Element, name: str) -> str:
        """Return a required attribute. Raises DictionaryError."""
        value = element.get(name)
        if not value:
            raise self.error(f"{_describe(element)} has no attribute {name}; add it")
        return value

    def _add_field(self, element: Element) -> None:
        number, name, type_ = (self.read_attribute(element, it) for it in ("number", "name", "type"))
        tag = number.encode()
        if not tag.isdigit() or tag.startswith(b"0"):
            raise self.error(f"{_describe(element)} has number {number}; use a positive integer")
        if self._tags.setdefault(name, tag) != tag:
            raise self.error(f"{_describe(element)} has numbers {self._tags[name].decode()} and {number}; rename one")
        values = tuple(dict.fromkeys(self.read_attribute(value, "enum") for value in element.iterfind("value")))
        is_open = element.get("allowOtherValues") == "true"
        if type_.upper() == "CHAR" and self.version in ("FIX.4.0", "FIX.4.1"):
            type_ = "STRING"  # before FIX 4.2, a CHAR value can have any length
        self.fields[tag] = FieldDefinition(name, type_.upper(), () if is_open else values)

    def read_members(self, parent: Element) -> _Members:
        """Read the fields, groups and components in an element. Raises DictionaryError."""
        members = _Members({}, {})
        for element in parent:
            name, is_required = self.read_attribute(element, "name"), element.get("required") in ("Y", "y")
            if element.tag == "component":
                component = self._read_component(name, parent)
                for member, required in component.tags.items():
                    members.add(member, is_required and required)
                members.groups.update(component.groups)
                continue
            tag = self._tags.get(name)
            if tag is None:
                raise self.error(f"{_describe(parent)} uses the undefined field {name}; add it to <fields>")
            if element.tag == "group":
                entry = self.read_members(element)
                if not entry.tags:
                    raise self.error(f"{_describe(element)} is empty; list the fields of an entry")
                members.groups[tag] = GroupDefinition(next(iter(entry.tags)), frozenset(entry.tags), entry.groups)
            elif self.fields[tag].type in ("DATA", "XMLDATA"):
                # The XML does not say which length field belongs to a data field. For a non-standard data field, take
                # the preceding field, because FIX puts the length directly before the data.
                length = self.fields.get(length_tag := _LENGTH_TAGS.get(tag) or next(reversed(members.tags), b""))
                if length is None or length.type not in ("LENGTH", "INT"):
                    raise self.error(f"{_describe(parent)} has the data field {name}; put its length field before it")
                self.data_tags[length_tag] = tag
            members.add(tag, is_required)
        return members

    def _read_component(self, name: str, parent: Element) -> _Members:
        if name not in self._components:
            raise self.error(f"{_describe(parent)} uses the undefined component {name}; add it to <components>")
        if name not in self._expanded:
            self._expanded[name] = None
            self._expanded[name] = self.read_members(self._components[name])
        members = self._expanded[name]
        if members is None:
            raise self.error(f"component {name} contains itself; remove it from {_describe(parent)}")
        return members


def _describe(element: Element) -> str:
    return f"{element.tag} {element.get('name')}" if element.get("name") else f"<{element.tag}>"
