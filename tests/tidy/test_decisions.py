"""The decision records have valid headers, and whatever cites one finds it."""

import re

from docs.generators.decisions_page import AREAS, read_records
from tests.tidy.sources import list_files, text_files

_CITATION = re.compile(r"\b[Dd]ecisions?[\s#]+(\d+\b(?:(?:,|\s+and)\s+\d+\b)*)")
_PATH = re.compile(r"decisions/(\d{4})")
_LINK = re.compile(r"\[[Dd]ecision\s+(\d+)\]\([^)]*?(\d{4})-")


def test_a_records_file_is_named_after_its_number_and_title() -> None:
    for record in read_records():
        words = re.findall(r"[a-z0-9]+", record.title.lower().replace("'", ""))
        assert record.path.name == f"{record.number:04}-{'-'.join(words)}.md"


def test_no_two_records_have_one_number() -> None:
    numbers = [record.number for record in read_records()]
    assert [number for number in numbers if numbers.count(number) > 1] == []


def test_every_record_has_a_known_area_and_every_area_a_record() -> None:
    assert {record.area for record in read_records()} == set(AREAS)


def test_every_citation_names_a_record_that_exists() -> None:
    numbers = {record.number for record in read_records()}
    wrong = []
    for path in (*text_files(), *list_files("ordinal/*.js")):
        text = path.read_text()
        citations = " ".join(_CITATION.findall(text) + _PATH.findall(text))
        cited = {int(number) for number in re.findall(r"\d+", citations)}
        wrong += [f"{path}: there is no record {number}" for number in cited - numbers]
        wrong += [f"{path}: {shown} links to {file}" for shown, file in _LINK.findall(text) if int(shown) != int(file)]
    assert wrong == []
