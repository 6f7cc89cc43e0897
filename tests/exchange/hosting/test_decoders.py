"""The decoder specs agree with the decoders, and each stream has one writer."""

from dataclasses import replace

import pytest

from exchange.decoding.decoder import ReadLevel
from exchange.hosting.decoders import DECODERS, decoder_specs
from exchange.records.platform.projection import ProjectionEntry
from tests.golden import recordings
from tests.kit.decoders import rederive
from tests.laws.programs import CASES, Case

SPECS = decoder_specs(
    {
        "acme": ProjectionEntry("user-1", "user-1", "fills_of", "ACME"),
        "alfa": ProjectionEntry("sym-1", "user-1", "instrument", "ALFA"),
        "moves": ProjectionEntry("sym-1", "sym-1", "instrument", "ALFA"),
    }
)


def test_each_factory_creates_a_decoder_of_its_kind() -> None:
    assert [spec.factory("sym-1").kind for spec in SPECS.values()] == list(SPECS)


def test_every_decoder_has_law_and_golden_cases() -> None:
    assert {spec.kind for spec in DECODERS} <= {case.name for case in CASES} & recordings.CASES.keys()


@pytest.mark.long
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_each_output_stream_is_declared_by_its_decoder_alone(case: Case) -> None:
    streams = {(output.partition, output.stream) for output in rederive(case.make, case.inputs(0, 200))}
    writers = {tuple(kind for kind, spec in SPECS.items() if spec.writes(*stream)) for stream in streams}
    assert writers == {(case.make().kind,)}


def test_input_not_yet_durable_cannot_cause_output_in_another_partition() -> None:
    with pytest.raises(ValueError, match="partitioner: read_level is SEQUENCED, but it writes to another partition"):
        replace(SPECS["partitioner"], read_level=ReadLevel.SEQUENCED)
