"""A venue drops, duplicates and reorders the reports of a known history, through the recorder to the order gate."""

import random
from typing import NamedTuple

import pytest

from exchange.runtime.times import SECOND_NS
from ordinal.dropcopy.booking.reconcile import reconcile
from ordinal.dropcopy.consumers.accept_loss import accept_hole
from ordinal.dropcopy.health import assess_health, read_facts
from ordinal.dropcopy.recorder.batch import Batch
from ordinal.dropcopy.recorder.recorder import commit_batch
from tests.ordinal.dropcopy.booking.books import Books
from tests.ordinal.dropcopy.recorder.harness import Harness
from tests.ordinal.dropcopy.rig import NOW
from tests.soak import soak_after

pytestmark = pytest.mark.long


class Event(NamedTuple):
    order: str
    exec_id: str
    exec_type: str
    reference: str
    quantity: int
    change: int
    cum_qty: int
    time: str

    @property
    def body(self):
        reference = f"19={self.reference}|" if self.reference else ""
        return (
            f"37={self.order}|17={self.exec_id}|150={self.exec_type}|{reference}55=ALFA|54=1|32={self.quantity}|31=100|"
            f"14={self.cum_qty}|60={self.time}|"
        )

    @property
    def clearing_record(self):
        action = {"F": "fill", "G": "correction", "H": "bust"}[self.exec_type]
        return f"{self.exec_id},{self.time},ACME,ALFA,buy,{self.quantity},100,{action},{self.reference}"


def generate_order(rng, order, start_s):
    """Return an order's events. Its quantities are distinct powers of two, so unrelated losses never cancel out."""
    sizes, live, events, cum_qty = [2**n for n in rng.sample(range(12), 9)], {}, [], 0
    for number, exec_type in enumerate(["0", *rng.choices("FFFFGH5I", k=rng.randint(1, 8)), rng.choice("4I")]):
        if exec_type in "GH" and not live:
            continue
        exec_id, reference = f"{rng.getrandbits(40):x}", rng.choice(sorted(live)) if exec_type in "GH" else ""
        quantity = sizes.pop() if exec_type in "FG" else 0
        change = quantity - live.pop(reference, 0)
        if quantity:
            live[exec_id] = quantity
        cum_qty += change
        time = f"20260105-11:{start_s // 60:02}:{start_s % 60 + 2 * number:02}.5"
        events.append(Event(order, exec_id, exec_type, reference, quantity, change, cum_qty, time))
    return events


def has_evidence_of_loss(events, delivered):
    """Return whether a delivered report of an order contradicts the delivered reports before it."""
    explained, known = None, {""}
    for event in (event for event in events if event in delivered):
        if explained is None:  # unless its start was delivered, the order may be older than the log
            explained = event.cum_qty - event.change
        explained += event.change
        if event.cum_qty != explained or event.reference not in known:
            return True
        known.add(event.exec_id)
    return False


def list_live_fills(events):
    amended = {event.reference for event in events}
    return {event.exec_id for event in events if event.quantity and event.exec_id not in amended}


class Member:
    def __init__(self, database):
        self.books, self.venue = Books(database), Harness().log_on()

    def receive(self, events, lost, leaves_gaps):
        venue = self.venue
        for event in events:
            if event not in lost:
                venue.send("8", event.body)
            elif leaves_gaps:
                venue.send("0", number=venue.state.next_in + 1)
                venue.gap_fill(venue.state.next_in + 2)
        with self.books.database.lock("recorder") as lock:
            commit_batch(lock, venue.state, venue.stored)
        venue.stored = Batch()

    def list_versions(self):
        """Return the ExecID of each standing fill, or that of its latest correction."""
        rows = map(str.split, self.books.fills("exec_id corrected_by"))
        return {exec_id if corrected_by == "None" else corrected_by for exec_id, corrected_by in rows}

    def read_health(self):
        self.books.consume()
        with self.books.database.read() as connection:
            return assess_health(read_facts(connection), self.books.config, NOW)


@pytest.mark.parametrize("leaves_gaps", [False, True])
@pytest.mark.parametrize("seed", soak_after(3, range(300)))
def test_books_are_true_or_the_gate_is_closed(database, seed, leaves_gaps, tmp_path):
    rng, member = random.Random(seed), Member(database)
    histories = [generate_order(rng, f"O{number}", 30 * number) for number in range(3)]
    events = [event for history in histories for event in history]
    lost = set(rng.sample(events, rng.randint(1, 3)))
    disorder = rng.choice([0, 4, 40])
    copies = [(n + rng.random() * disorder, event) for n, event in enumerate(events) for _ in range(rng.randint(1, 2))]
    stream = [event for _, event in sorted(copies)]

    for start in range(0, len(stream), 7):
        member.receive(page := stream[start : start + 7], lost, leaves_gaps)
        health = member.read_health()
        if leaves_gaps and lost.intersection(page):
            assert (health.is_ready, health.checks[0].code) == (False, "HOLE")
            for hole in health.holes:  # which leaves only CumQty to reveal the loss
                accept_hole(database, hole.id, "ann", "no records", NOW)
            health = member.read_health()
        delivered, booked = set(stream[: start + 7]) - lost, member.list_versions()
        for history in histories:
            last = max((n for n, event in enumerate(history) if event in delivered), default=-1)
            is_true = list_live_fills(history[: last + 1]) == booked & {event.exec_id for event in history}
            assert is_true or not health.is_ready or not has_evidence_of_loss(history, delivered)

    if seed % 2:
        member.receive(sorted(lost), (), leaves_gaps)
    else:
        header = "exec_id,transact_time,account,symbol,side,quantity,price,action,ref_exec_id"
        records = [event.clearing_record for event in events if event.exec_type in "FGH"]
        (tmp_path / "clearing.csv").write_text("\n".join([header, *records]))
        reconcile(database, member.books.config, tmp_path / "clearing.csv", (), "ann", NOW)
        if leaves_gaps and stream[-1] in lost:  # after a hole, only a newer report shows that the feed is current
            member.receive([next(event for event in stream if event not in lost)], (), leaves_gaps)
        member.books.consume(now=NOW + SECOND_NS)  # the consumer matches the records to orders once a second
    assert member.read_health().problems == []
    assert member.list_versions() == list_live_fills(events)
