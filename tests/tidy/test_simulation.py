"""The simulator runs the product's code and reimplements none of it."""

import ast

from tests.tidy.sources import ROOT, imports, list_files, modules, tree, within

SIMULATION = ROOT / "tests" / "simulation"
WORLD = ("world", "network", "disk", "machines")
"""The modules that simulate the environment: time, connections, disks and clocks."""
CLOCK_READERS = {
    # tests/simulation/hosting.py replaces `time` in these modules.
    "exchange.decoding.driver",
    "exchange.hosting.clock_driver",
    "exchange.hosting.service",
    "exchange.market_data.feed",
    "exchange.market_data.conflating_queue",
    "exchange.market_data.update_timer",
    "gateway.clock",
    "gateway.sessions.delivery.dispatcher",
    "gateway.transport.fix_connection",
    "gateway.order_entry.cancel_on_disconnect",
    # Take their clock as an argument.
    "exchange.hosting.run_sequencer",
    "exchange.streams.local.client",
    "exchange.streams.local.storage.disk",
    "exchange.streams.local.sequencer",
    # Not run in the simulator.
    "exchange.hosting.polling",
    "exchange.telemetry.status_socket",
}


def classes(text: ast.Module) -> set[str]:
    return {node.name for node in ast.walk(text) if isinstance(node, ast.ClassDef)}


def test_simulated_environment_imports_no_data_format() -> None:
    formats = (
        "msgpack",
        "struct",
        "zlib",
        "exchange.records",
        "exchange.streams.local.protocol.block",
        "exchange.streams.local.protocol.wire",
    )
    wrong = [
        f"{name} imports {imported}"
        for name in WORLD
        for imported in sorted(imports(SIMULATION / f"{name}.py"))
        if within(imported, *formats)
    ]
    assert wrong == []


def test_simulator_and_product_share_no_class_name() -> None:
    product = {name for path in modules().values() for name in classes(tree(path))}
    own = {name for path in list_files("tests/simulation/*.py") for name in classes(tree(path))}
    assert own & product == set()


def test_every_module_that_reads_a_clock_is_given_the_simulated_one() -> None:
    found = {
        name for name, path in modules().items() if within(name, "exchange", "gateway") and "time" in imports(path)
    }
    # No venue process runs the initiator, and the simulator runs the local engine, and no HTTP server or thread.
    # Its machines have no mount points or installed files either.
    not_simulated = (
        "gateway.initiator",
        "exchange.hosting.record_socket",
        "exchange.hosting.second_disk",
        "exchange.runtime.installation",
        "exchange.runtime.output",
        "exchange.streams.jetstream",
        "exchange.fairness.turns",
    )
    assert {name for name in found if not within(name, *not_simulated)} == CLOCK_READERS
