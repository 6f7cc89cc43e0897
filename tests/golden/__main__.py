"""Record the golden files of new decoder versions (`make golden`)."""

import argparse
import sys

from exchange.matching.cl_ord_ids import PAGE
from exchange.records.codec import encode
from exchange.records.trading.order_entry import Side, TimeInForce
from tests.golden.recordings import CASES, Inputs, find_unversioned_change, load, load_inputs, path_of, replay, save
from tests.kit.records import instrument_set, new_order, participant_set
from tests.laws.clearing_programs import clearing_program, freeze_program
from tests.laws.contract_programs import (
    close_out_program,
    contract_program,
    order_cost_program,
    result_program,
    rewording_program,
)
from tests.laws.credit_programs import credit_program
from tests.laws.function_programs import function_program
from tests.laws.limit_programs import limit_program
from tests.laws.partitions import SequencedPartition
from tests.laws.price_programs import defaults_program, price_program, retreat_program
from tests.laws.programs import (
    aging_program,
    amendment_program,
    listing_program,
    news_program,
    program,
    rulebook_program,
    user_program,
)
from tests.laws.script_programs import script_program

SEED, LENGTH = 0, 600
RULEBOOK_SEED = 273
"""A seed whose short program has every kind of output."""
MOVE_SEED = 0
"""A seed whose first delisting is a move."""


def generate_inputs() -> Inputs:
    """Generate mixed traffic, and enough unfilled IOC orders to fill a lasting part of the matcher's snapshot."""
    page = SequencedPartition()
    page.put("refdata", encode(instrument_set("ALFA", (1, 2, 1, 0), 50)))
    page.put("refdata", encode(participant_set("ACME")))
    for number in range(PAGE + 2):
        order = new_order(
            f"C{number}",
            Side.BUY,
            quantity=1,
            price=100,
            time_in_force=TimeInForce.IMMEDIATE_OR_CANCEL,
            msg_seq_num=number + 1,
        )
        page.put("orders/ACME/ACME-1", encode(order))
    now = page.records[0].event_time  # a constant time compresses better
    orders = [
        record._replace(event_time=now, sequencing_time=now) for record in page.records if record.stream != "tape"
    ]
    return {
        "sym-1": program(SEED, LENGTH),
        "user-1": user_program(SEED, LENGTH),
        "functions": [record for record in function_program(SEED, 160) if record.stream != "transactions"],
        "freeze": freeze_program(),
        "rewording": rewording_program(),
        "results": result_program(),
        "full-page": orders,
        "aging": aging_program(SEED, 120),
        "limits": limit_program(SEED, 12),
        "prices": price_program(SEED, 40),
        "retreats": retreat_program(SEED, 40),
        "defaults": defaults_program(SEED, 40),
        "listings": listing_program(SEED, 120),
        "rulebook": rulebook_program(RULEBOOK_SEED, 56),
        "safe-mode": rulebook_program(RULEBOOK_SEED, 180),
        "close-outs": close_out_program(SEED, 0),
        "moves": listing_program(MOVE_SEED, 31),
        "news": news_program(SEED, 24),
        "script": script_program(SEED, 80),
        "messages": script_program(SEED, 80),
        "amendments": [record for record in amendment_program(RULEBOOK_SEED, 56) if record.stream != "transactions"],
        "credit-sym-1": credit_program("sym-1", SEED, 160),
        "credit-clearing": credit_program("clearing", SEED, 160),
        "contracts-sym-1": contract_program("sym-1", SEED, 160),
        "order-costs": order_cost_program(),
        "contracts-clearing": [it for it in contract_program("clearing", SEED, 160) if it.stream != "transactions"],
        "clearing": [record for record in clearing_program(SEED, LENGTH) if record.stream != "transactions"],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--new-inputs", action="store_true", help="replace the stored inputs with generated ones")
    arguments = parser.parse_args()
    for name in CASES:
        if path_of(name).exists() and (change := find_unversioned_change(load(name), replay(name, load_inputs()))):
            sys.exit(f"{name}: {change}")
    generated, shared = generate_inputs(), load("inputs")
    if arguments.new_inputs:
        save("inputs", {name: generated[name] for name in shared})
    for name in generated.keys() - shared:
        if arguments.new_inputs or not path_of(f"input-{name}").exists():
            save(f"input-{name}", generated[name])
    for name in CASES:
        recording = replay(name, load_inputs())
        if not path_of(name).exists() or recording != load(name):
            save(name, recording)
            print(f"{name}: recorded version {recording['version']}")


if __name__ == "__main__":
    main()
