"""Places `exchange/`, `gateway/` and the demo's files inside the package `ordinal` (decision 105).

The build does not use the symbolic links in `ordinal/`, which a ZIP archive turns into text files. All other settings
are in pyproject.toml.
"""

import shutil
from pathlib import Path

from setuptools import find_namespace_packages, setup
from setuptools.command.build_py import build_py

DEMO = "ordinal.demo"
NESTED = ("exchange", "gateway")


def list_packages(name: str, directory: str, exclude: tuple[str, ...] = ()) -> list[str]:
    """Return the package `name`, which is in `directory`, and all packages below it."""
    patterns = [pattern for excluded in exclude for pattern in (excluded, f"{excluded}.*")]
    return [name, *(f"{name}.{found}" for found in find_namespace_packages(directory, exclude=patterns))]


class BuildPackages(build_py):
    """Copies the same files, whatever an earlier build has left behind."""

    def run(self) -> None:
        """Remove the earlier copy first. Otherwise, the wheel would have modules that were deleted since."""
        shutil.rmtree(Path(self.build_lib, "ordinal"), ignore_errors=True)
        super().run()

    def find_package_modules(self, package: str, package_dir: str) -> list[tuple[str, str, str]]:
        """Leave out the scripts in `config/`, of which the demo needs only the package data."""
        return [] if package == DEMO else super().find_package_modules(package, package_dir)


setup(
    packages=[
        *list_packages("ordinal", "ordinal", exclude=(*NESTED, "demo")),
        *(package for name in NESTED for package in list_packages(f"ordinal.{name}", name)),
        DEMO,
    ],
    package_dir={"ordinal": "ordinal", DEMO: "config"} | {f"ordinal.{name}": name for name in NESTED},
    cmdclass={"build_py": BuildPackages},
)
