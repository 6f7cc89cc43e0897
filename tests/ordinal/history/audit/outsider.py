"""What an auditor does without Ordinal's code, following docs/reference/formats.md."""

import json
import subprocess
import sys
from hashlib import sha256
from pathlib import Path

from tests.tidy.sources import ROOT

READER = ROOT / "examples" / "daily_volume.py"


def run_reader(backup: Path) -> subprocess.CompletedProcess[str]:
    """Run the example reader to completion."""
    return subprocess.run([sys.executable, READER, backup], capture_output=True, text=True, check=False)


def select_lines(output: str, word: str) -> list[str]:
    """Return the lines that begin with a word, sorted."""
    return sorted(line for line in output.splitlines() if line.startswith(f"{word} "))


def digest_export(partition: str, export: str) -> str:
    """Return the digest of the output of `ordinal tail --raw`."""
    digest = sha256(partition.encode()).digest()
    for record in map(json.loads, export.splitlines()):
        numbers = [record[key] for key in ("position", "stream_position", "event_time", "sequencing_time")]
        stream = record["stream"].encode()
        header = b"".join(it.to_bytes(8, "little", signed=True) for it in numbers) + len(stream).to_bytes(4, "little")
        digest = sha256(digest + header + stream + bytes.fromhex(record["payload"])).digest()
    return digest.hex()
