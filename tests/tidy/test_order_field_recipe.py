"""The recipe for a new order field in CONTRIBUTING.md names every place that existing fields have needed."""

import re

from tests.tidy.sources import PACKAGES, ROOT

RECIPE = (ROOT / "CONTRIBUTING.md").read_text().split("\n## Adding an order field\n")[1].partition("\n## ")[0]
NAMED = set(re.findall(r"`(\w+/[\w/-]+\.\w+)`", RECIPE))
EXAMPLES = re.compile(r"min_?(qty|quantity)|max_?floor|display_?(qty|quantity)|post_?only", re.IGNORECASE)


def test_the_recipe_names_every_source_that_handles_an_optional_field() -> None:
    sources = [path for package in PACKAGES for kind in ("*.py", "*.js") for path in (ROOT / package).rglob(kind)]
    handlers = {path.relative_to(ROOT).as_posix() for path in sources if EXAMPLES.search(path.read_text())}
    assert "exchange/records/trading/order_entry.py" in handlers
    assert handlers - NAMED == set()


def test_the_recipe_names_only_files_that_exist() -> None:
    assert {name for name in NAMED if not (ROOT / name).exists()} == set()
