"""The digest of the installed source code, recorded in activations and checkpoints as provenance only."""

from hashlib import sha256
from pathlib import Path

from ordinal import exchange


def digest_sources(root: Path) -> str:
    """Return the SHA-256, in hex, of the relative paths and contents of all Python files under `root`."""
    digest = sha256()
    for path in sorted(root.rglob("[!.]*.py")):  # editors leave hidden lock files that cannot be read
        source = path.read_bytes()
        digest.update(f"{path.relative_to(root).as_posix()} {len(source)}\n".encode())
        digest.update(source)
    return digest.hexdigest()


SOURCE_DIGEST = digest_sources(Path(exchange.__file__).parent)
"""Computed on import, because an upgrade may replace the files while the process runs."""
