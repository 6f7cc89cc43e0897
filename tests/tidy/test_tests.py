"""Tests share code through helper modules, most of which are in `tests/kit`."""

from tests.tidy.sources import ROOT, imports, within

FILES = sorted([*(ROOT / "tests").rglob("*.py"), *(ROOT / "bench").rglob("*.py")])
IMPORTS = [(path.relative_to(ROOT), module) for path in FILES for module in sorted(imports(path))]


def test_nothing_imports_a_test_file() -> None:
    assert [(path, module) for path, module in IMPORTS if within(module, "tests") and ".test_" in module] == []


def test_only_tests_of_the_benchmarks_import_them() -> None:
    importers = {path for path, module in IMPORTS if within(module, "bench") and path.is_relative_to("tests")}
    assert [path for path in importers if not path.name.endswith("_benchmark.py")] == []
