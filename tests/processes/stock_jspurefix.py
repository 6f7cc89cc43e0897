"""jspurefix, a FIX engine for Node.js: where it is installed, and its settings in docs/testing/engines.md."""

import os
import shutil
from pathlib import Path

import pytest

_ROOT = Path(__file__).parents[2]
_INSTALLED = _ROOT / "build" / "jspurefix"
NODE_ENVIRONMENT = {"NODE_PATH": str(_INSTALLED / "node_modules"), "UV_THREADPOOL_SIZE": "1"}
"""With several threads, the writes of its file store can overtake each other, and leave old sequence numbers."""


def require_jspurefix() -> None:
    if shutil.which("node") is None or not (_INSTALLED / ".installed").exists():
        report = pytest.fail if os.environ.get("CI") == "true" else pytest.skip
        report("jspurefix is not installed (install Node.js 26; `make test-long` then installs it)")


def read_settings(port: int, session: str) -> str:
    """Return the documented settings for a session, as JSON."""
    page = (_ROOT / "docs" / "testing" / "engines.md").read_text()
    text = page.partition("## jspurefix")[2].partition("```json")[2].partition("```")[0]
    return text.replace("9001", str(port)).replace("ACME-2", session)
