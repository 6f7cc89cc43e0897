"""The drop-copy documentation matches the config model."""

import re

from ordinal.dropcopy.config import DropCopyConfig, load_config
from tests.tidy.sources import ROOT


def test_every_key_is_documented():
    text = (ROOT / "docs/drop-copy/config.md").read_text()
    tables = DropCopyConfig.model_json_schema()["$defs"].values()
    assert [key for table in tables for key in table.get("properties", ()) if f"`{key}`" not in text] == []


def test_example_in_the_guide_loads(tmp_path):
    [example] = re.findall(r"```toml\n(.*?)```", (ROOT / "docs/drop-copy/ingestion.md").read_text(), re.DOTALL)
    (tmp_path / "example.toml").write_text(example)
    assert load_config(tmp_path / "example.toml").source.identity == "MEMBER->XCHG"
