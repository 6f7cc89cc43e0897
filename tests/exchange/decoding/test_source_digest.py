"""The source digest covers every module of a tree, wherever it is installed."""

from pathlib import Path

from exchange.decoding.checkpoints.checkpointer import digest_sources


def test_digest_depends_on_nested_sources_but_not_on_the_location(tmp_path: Path) -> None:
    for name, source in (("original", "a = 1"), ("copied", "a = 1"), ("edited", "a = 2")):
        (tmp_path / name / "inner").mkdir(parents=True)
        (tmp_path / name / "inner" / "module.py").write_text(source)
    assert digest_sources(tmp_path / "original") == digest_sources(tmp_path / "copied")
    assert digest_sources(tmp_path / "original") != digest_sources(tmp_path / "edited")
