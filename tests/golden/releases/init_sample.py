"""Records what `ordinal init` writes for each template, before the venue's first start."""

from pathlib import Path

from tests.kit.program import ordinal


def record_init(sample: Path, _scratch: Path) -> None:
    for template in ("spot", "prediction"):
        done = ordinal("init", template, "--template", template, cwd=sample)
        assert done.returncode == 0, done.stderr
