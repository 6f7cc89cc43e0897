"""The harnesses and FIX clients that tests and benchmarks share.

Use the first harness that can show the behaviour. Each is slower than the one before it.

    symbol_partition, clearing_partition   One decoder in memory: records in, records out.
    wire                                   One FIX session in memory, on a manual clock.
    sans_io_venue                          Order entry, matchers and partitioners in memory: FIX text in and out.
    local_streams, nats_cluster            A stream engine alone. `logs` writes a log for the history tools.
    in_process_venue                       A sequencer, decoders and a gateway in the test's event loop. The test can
                                           stop each of them, hold the disk and inspect the gateway.
    running_venue                          `ordinal run` or `run-cluster`: commands, HTTP, kills and restarts.
    cluster                                Three nodes in network namespaces, for node faults. Needs root.

Each has the newest rules, unless a test asks for others. A decoder that a test makes itself has those of release 1.0,
until it gets `records.rules_set` or `decoders.with_rules`.

FIX clients:

    fix_client                             Raw bytes. The test controls every field, sequence number and read.
    members                                A session that reconnects and resends by itself, for long runs with faults.
    load.client                            Thousands of prepared orders a second.
    quickfix_binding                       Skips the tests that use QuickFIX where its binding has no wheel.
    stock_quickfix                         QuickFIX with the documented settings, as a member would run it.
    member_client                          Not FIX: the member API as plain JSON, checked against its OpenAPI document.
    engines                                Three third-party engines behind one interface.

A running venue gets its instruments and sessions from `configs` or `load.layout`. Later changes and operator commands
go through `operations`. An in-process venue has its own methods for both, chiefly `command`.

`narrow_link` puts a slow network between a client and any port.

`revocation` makes certificate revocation lists, and TLS handshakes in memory.

`own_data` has a small venue with an ID, whose files a test can replace.

`records` builds requests, operator commands, reference data and other records from keywords. It also has samples, as
does `reports`.

`dictionaries` validates FIX messages, `disks` injects storage faults, `drive` shows what a power failure would leave,
`fake_clock` shifts a venue's clock, `program` runs commands and venues as forks (`command_client`,
`command_server` and `forked_venue`), `servers` keeps those out of `make test`, and `waiting` polls. Benchmarks import
`running_venue`, `load` and `postgres`, so these must not import pytest.

`environment` hides the settings of the user's shell, and `time_limit` fails a test that hangs.

`macos` imitates macOS on Linux, and has the marker `needs_linux`.
"""
