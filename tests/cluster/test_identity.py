"""A cluster with an ID creates its logs once, and refuses empty stores and those of another venue."""

import re
import shutil
from pathlib import Path

import pytest

from tests.kit.configs import write_cluster
from tests.kit.operations import edit_config
from tests.kit.program import ordinal
from tests.kit.running_venue import RunningVenue, running_venue
from tests.kit.waiting import DEADLINE_S

pytestmark = [pytest.mark.long, pytest.mark.soak]

NODES = ("n1", "n2", "n3")


def read_refusal(data: Path, config: Path) -> str:
    with RunningVenue(data, config) as venue:
        assert (venue.process.wait(DEADLINE_S), venue.printed) == (1, "")
    return venue.log.read_text()


def test_stores_that_return_after_a_refused_start_are_intact(scratch: Path) -> None:
    config, data = write_cluster(scratch, ("[venue]\n", '[venue]\nid = "0123456789abcdef"\n')), scratch / "data"
    assert ordinal("create", str(config), "--data", str(data)).returncode == 0
    with running_venue(data, config) as venue:
        venue.output("ledger", "deposit", "ACME", "7", "USD", "--ref", "once", "--port-base", str(venue.port_base))
    assert ordinal("create", str(config), "--data", str(data)).returncode == 2

    for node in NODES:
        (data / node / "nats").rename(scratch / node)
    text = config.read_text()
    edit_config(config, append="\n[limits]\ncluster_wait_s = 15\n")
    assert "the NATS servers have no logs of venue" in read_refusal(data, config)

    config.write_text(text)
    for node in NODES:
        shutil.rmtree(data / node / "nats")
        (scratch / node).rename(data / node / "nats")
    with running_venue(data, config) as venue:
        assert "7.00" in venue.output("ledger", "balance", "ACME", "--port-base", str(venue.port_base))


def test_cluster_without_an_id_accepts_only_the_one_that_it_advises(scratch: Path) -> None:
    config, data = write_cluster(scratch), scratch / "data"
    with running_venue(data, config) as venue:
        pass
    (advised,) = set(re.findall(r"add id = '(\w+)'", venue.log.read_text()))
    edit_config(config, ("[venue]\n", '[venue]\nid = "0123456789abcdef"\n'))
    assert "if you are giving this venue its first ID" in read_refusal(data, config)
    edit_config(config, ("0123456789abcdef", advised))
    with running_venue(data, config) as venue:
        assert "continued from the cluster's log" in venue.printed
