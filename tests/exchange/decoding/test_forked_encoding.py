"""The child that encodes a snapshot."""

from pathlib import Path

from ordinal.exchange.decoding.checkpoints.checkpointer import encode_in_child
from ordinal.exchange.decoding.checkpoints.stored_snapshot import decompress
from ordinal.exchange.decoding.decoder import Part


def open_files() -> bytes:
    """List this process's open files, except the standard streams and the directory being listed."""
    found = [
        str(file.readlink()) for file in Path("/proc/self/fd").iterdir() if int(file.name) > 2 and file.is_symlink()
    ]
    return "\n".join(name.split(":")[0] for name in found if not name.startswith("/proc/")).encode()


async def test_child_closes_all_inherited_files_except_its_pipe(
    tmp_path: Path,
) -> None:
    with (tmp_path / "held by the parent").open("wb"):
        assert b"held by the parent" in open_files()
        (part,) = await encode_in_child([Part("files", False, open_files)], ())
    assert part.data is not None
    assert decompress(part.data) == b"pipe"
