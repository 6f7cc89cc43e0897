"""Each release from 2.0 on has a sample of every kind (docs/internals/decoder-versions.md, "Recording a release")."""

import pytest

from tests.golden.releases.recorder import RELEASES
from tests.golden.releases.samples import list_samples


@pytest.mark.parametrize(
    "kind", ["cluster", "dropcopy-postgresql", "dropcopy-sqlite", "game", "host", "init", "sandbox"]
)
def test_each_release_with_a_golden_log_has_the_sample(kind: str) -> None:
    expected = {f"{release}-{kind}" for release in RELEASES[RELEASES.index("2.0.0") :]}
    assert expected <= set(list_samples(kind))
