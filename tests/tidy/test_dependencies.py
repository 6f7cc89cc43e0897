"""A user installs the versions that were tested."""

import re
import sys
import tomllib
from itertools import chain

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from tests.tidy.sources import PACKAGES, ROOT, imports, list_files

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]
FOR_USERS = [Requirement(it) for it in PROJECT["dependencies"] + EXTRAS["postgresql"] + EXTRAS["parquet"]]
TESTED = {
    canonicalize_name(name): Version(version)
    for name, version in re.findall(r"^([\w.-]+).*=(.+)$", (ROOT / "constraints.txt").read_text(), re.MULTILINE)
}
INSTALL_COMMAND = re.compile(r"\b(?:pip[3x]?|uv tool) install (?:--force --pip-args \"|\"\$\()?([^`\"\n]+)")
WITHOUT_CONSTRAINTS = {
    "http://127.0.0.1:9080/client/ordinal_client-1-py3-none-any.whl",  # goes into a member's own environment
    "${WHEEL_URL}",  # likewise
    "ordinal client-wheel wheels)",  # likewise
    "PYTHONPATH= ordinal client-wheel wheels)",  # likewise
    "msgpack zstandard",  # for reading a log without Ordinal
    "tzdata",  # the newest rules are the right ones
    "ordinal",  # a warning against this command
    "{arguments}",  # a remedy, whose own tests check it
    "{arguments} --python {python}",  # likewise
    "-e",  # only names a kind of installation
}


def list_ranges() -> list[tuple[Requirement, Version]]:
    """Return each requirement with its tested version. `make lock` leaves out the packages of the benchmarks."""
    texts = chain(PROJECT["dependencies"], *(extra for name, extra in EXTRAS.items() if name != "bench"))
    return [(it, TESTED[canonicalize_name(it.name)]) for it in map(Requirement, texts) if it.name != PROJECT["name"]]


def test_tested_versions_are_within_the_ranges() -> None:
    outside = [it.name for it, tested in list_ranges() if not it.specifier.contains(tested, prereleases=True)]
    only_for_intel_macs = ["argon2-cffi-bindings", "cryptography", "lazy-object-proxy"]
    assert outside == only_for_intel_macs, "run `make lock`"


def test_no_range_allows_the_next_incompatible_release() -> None:
    too_wide = [
        it.name
        for it, tested in list_ranges()
        if it.specifier.contains(f"{tested.major + 1}" if tested.major else f"0.{tested.minor + 1}")
    ]
    assert too_wide == ["tzdata"]


def test_every_range_has_a_lower_bound_to_test() -> None:
    assert [it.name for it, _ in list_ranges() if not {">=", "=="} & {bound.operator for bound in it.specifier}] == []


def test_product_imports_only_declared_packages() -> None:
    files = [path for package in PACKAGES for path in list_files(f"{package}/*.py")]
    imported = {module.partition(".")[0] for path in files for module in imports(path)}
    declared = {re.sub("-(py|cffi)$", "", it.name).replace("-", "_") for it in FOR_USERS}
    # Only a user who has pandas or pytest runs the code that imports them.
    assert imported - declared - sys.stdlib_module_names == {*PACKAGES, "pandas", "pytest"}


def test_install_commands_use_the_constraints() -> None:
    patterns = ("*.md", "*.py", "*.js", "*.html", "*.yml", "*.toml", "*.service", "*.sh", "Dockerfile", ".ci/*")
    unconstrained = [
        f"{path.relative_to(ROOT)}: {arguments}"
        for path in chain(*map(list_files, patterns))
        if not path.is_relative_to(ROOT / "tests")
        for arguments in INSTALL_COMMAND.findall(path.read_text())
        if arguments not in WITHOUT_CONSTRAINTS and not re.search(r"--constraint \S*constraints\.txt", arguments)
    ]
    assert unconstrained == []
