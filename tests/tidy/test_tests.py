"""Tests share code through helper modules, most of which are in `tests/kit`."""

from pathlib import Path

from tests.tidy.sources import ROOT, imports, list_files, within


def list_imports() -> list[tuple[Path, str]]:
    files = list_files("tests/*.py") + list_files("bench/*.py")
    return [(path.relative_to(ROOT), module) for path in files for module in sorted(imports(path))]


def test_nothing_imports_a_test_file() -> None:
    assert [(path, name) for path, name in list_imports() if within(name, "tests") and ".test_" in name] == []


def test_only_tests_of_the_benchmarks_import_them() -> None:
    importers = {path for path, module in list_imports() if within(module, "bench") and path.is_relative_to("tests")}
    assert [path for path in importers if not path.name.endswith("_benchmark.py")] == []
