"""Takes earlier releases from the git history. The benchmarks import this module, and do not install pytest."""

import compileall
import subprocess
from pathlib import Path

from tests.tidy.sources import ROOT

RELEASE_1_0_0 = "00a2e504d79c65744214fe150d4f9b2d02c81896"
RELEASE_1_1_0 = "f96be6ff017e3a94c105ccd119a245d921d89f14"
RELEASE_1_2_0 = "4d864737fd5adc03e858a6b29abc005bb01283ad"
RELEASE_1_3_0 = "8b866f339485b77abb766c13881f6956eb63747d"
RELEASE_1_4_0 = "02f2f3ed9183c82ab43c48cfb3db9de8cd655855"
RELEASE_1_5_0 = "ac1f1be95fcb1048142e52e31720df915c6182d3"
RELEASE_2_0_0 = "62f3034bf7cb055e02a0e6cbb8f1ace87077487b"
_PATHS = ("config", "exchange", "gateway", "ordinal", "pyproject.toml")


def extract_release(commit: str, directory: Path) -> None:
    """Write a release's sources and configs to a directory. Raise LookupError if git lacks the commit."""
    command = ["git", "-C", str(ROOT), "archive", commit, *_PATHS]
    archive = subprocess.run(command, capture_output=True, check=False)
    if archive.returncode:
        remedy = "run the test in a clone with the whole history (git fetch --unshallow)"
        raise LookupError(f"git lacks the release with commit {commit}; {remedy}: {archive.stderr.decode()}")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
    compileall.compile_dir(directory, quiet=1)  # once instead of in every process
