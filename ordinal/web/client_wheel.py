"""Builds a wheel of the member's client and the pytest fixture from Ordinal's own installed files, and serves it.

Members install the wheel by its URL. If they installed it by project name, pip would also search the package index,
where anyone could register that name.
"""

import base64
import hashlib
import io
import re
import zipfile
from functools import cache, partial
from importlib.metadata import distribution
from pathlib import Path
from typing import NamedTuple

from aiohttp import web

from exchange.runtime.files import find_paths
from ordinal.http.application import send_response

_PACKAGE = "ordinal_client"
_SOURCES = (
    "__init__.py",
    "py.typed",
    "core_check.py",
    "errors.py",
    "api/*.py",
    "client/*.py",
    "testing/*.py",
)
_OPERATOR_PREFIXES = ("admin", "ledger", "operator_")
"""The name prefixes of the modules that only an operator needs. Most import the core."""
_ENTRY_POINTS = f"[pytest11]\nordinal = {_PACKAGE}.pytest_plugin\n"
"""The wheel's entry point for the pytest plugin.

It names the package `ordinal_client`, because pytest imports the plugin in every run, even where `ordinal` is an
unrelated project. The plugin has the same name as in pyproject.toml, so pytest loads only one of the two if a full
Ordinal is installed too.
"""
_STUBS = {
    "ordinal-stubs/py.typed": "partial\n",
    "ordinal-stubs/__init__.pyi": f"from {_PACKAGE} import *\n",
    "ordinal-stubs/errors.pyi": f"from {_PACKAGE}.errors import *\n",
    "ordinal-stubs/testing/__init__.pyi": f"from {_PACKAGE}.testing import *\n",
}
"""Stub files (PEP 561) that point editors and type checkers from `ordinal` to `ordinal_client`.

These tools do not run `client_loader.py`, so they would not find the code otherwise.
"""
_DEPENDENCIES = ("aiohttp", "msgspec")
_ROOT = Path(__file__).parents[1]
_IMPORT = re.compile(r"^( *from )ordinal\.", re.MULTILINE)


class Wheel(NamedTuple):
    """A wheel's file name and bytes."""

    name: str
    content: bytes


@cache
def build_wheel() -> Wheel:
    """Return the wheel. Its version includes a digest of its files, so that pip replaces any other build."""
    venue = distribution("ordinal-exchange")
    files = _read_sources()
    requirements = [each for each in venue.requires or () if each.startswith(_DEPENDENCIES)]
    digest = hashlib.sha256(repr((files, requirements)).encode()).hexdigest()[:7]
    version = f"{venue.version}+h{digest}"  # the `h` keeps pip from dropping the leading zeros of an all-digit digest
    metadata = [
        "Metadata-Version: 2.1",
        "Name: ordinal-client",
        f"Version: {version}",
        "Summary: The member's Python client of an Ordinal venue, and the pytest fixture of its sandbox",
        f"License: {venue.metadata['License-Expression']}",
        f"Requires-Python: {venue.metadata['Requires-Python']}",
        *(f"Requires-Dist: {each}" for each in requirements),
    ]
    info = f"{_PACKAGE}-{version}.dist-info"
    files[f"{info}/METADATA"] = "\n".join(metadata) + "\n"
    files[f"{info}/WHEEL"] = "Wheel-Version: 1.0\nGenerator: ordinal\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
    files[f"{info}/entry_points.txt"] = _ENTRY_POINTS
    files[f"{info}/LICENSE"] = venue.read_text("licenses/LICENSE") or ""
    files[f"{info}/RECORD"] = "".join(map(_format_record, files, files.values(), strict=True)) + f"{info}/RECORD,,\n"
    return Wheel(f"{_PACKAGE}-{version}-py3-none-any.whl", _compress(files))


def _read_sources() -> dict[str, str]:
    """Return the text of each file, by its path in the wheel."""
    files = {"ordinal.py": Path(__file__).with_name("client_loader.py").read_text("utf-8")}
    found = (file for pattern in _SOURCES for file in find_paths(_ROOT, pattern))
    for file in (file for file in found if not file.name.startswith(_OPERATOR_PREFIXES)):
        path = file.relative_to(_ROOT)
        # Make the imports relative, so that they work under both package names. Python loads the package as `ordinal`,
        # but editors see it as `ordinal_client`.
        files[f"{_PACKAGE}/{path}"] = _IMPORT.sub(r"\1" + "." * len(path.parts), file.read_text("utf-8"))
    # The plugin keeps its absolute imports. Otherwise it would load a second copy of the classes that tests import.
    files[f"{_PACKAGE}/pytest_plugin.py"] = (_ROOT / "pytest_plugin.py").read_text("utf-8")
    files[f"{_PACKAGE}/client/__init__.py"] = ""  # the original exports the operator's clients
    return files | _STUBS


def _format_record(path: str, text: str) -> str:
    data = text.encode()
    digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
    return f"{path},sha256={digest},{len(data)}\n"


def _compress(files: dict[str, str]) -> bytes:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for path, text in files.items():
            entry = zipfile.ZipInfo(path)  # the default timestamp is constant, so every node serves the same bytes
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, text, zipfile.ZIP_DEFLATED)
    return buffer.getvalue()


def add_client_routes(application: web.Application, public_url: str, timeout_ms: int) -> None:
    """Serve the wheel, and a JavaScript module with its name and the public URL for the installation instructions."""
    application.router.add_get("/client/wheel.js", partial(_serve_module, public_url))
    application.router.add_get(f"/client/{{name:{_PACKAGE}-[^/]+[.]whl}}", partial(_serve_wheel, timeout_ms))


async def _serve_module(public_url: str, _request: web.Request) -> web.Response:
    text = f'export const WHEEL = "{build_wheel().name}";\nexport const PUBLIC_URL = "{public_url}";\n'
    return web.Response(text=text, content_type="text/javascript")


async def _serve_wheel(timeout_ms: int, request: web.Request) -> web.StreamResponse:
    wheel = build_wheel()
    if request.match_info["name"] != wheel.name:  # redirect old names, so that saved pip commands survive an upgrade
        raise web.HTTPFound(wheel.name)
    return await send_response(request, web.Response(body=wheel.content, content_type="application/zip"), timeout_ms)
