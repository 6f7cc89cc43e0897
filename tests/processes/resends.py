"""Helpers for a member that reconnects and resubmits its unanswered requests with their original ClOrdIDs."""

import re
from collections import Counter
from pathlib import Path

from exchange.records.trading.trade_tape import STREAM, OrderAccepted, decode_tape
from tests.kit.load.client import LoadClient, LoadSession
from tests.kit.load.order_program import OrderProgram
from tests.kit.local_streams import open_log

CL_ORD_ID = re.compile(r"(?:^|\x01)11=([^\x01]+)\x01")
ANSWERED = re.compile(rb"\x0111=([^\x01]+)\x01")


def unanswered_requests(client: LoadClient, program: OrderProgram) -> OrderProgram:
    """Return the requests of an interrupted run that were not sent or not answered."""
    rest = OrderProgram(program.prefix, program.sessions)
    for number, session in enumerate(client.sessions):
        answered = answered_ids(session)
        for body, kind in zip(program.bodies[number], program.kinds[number], strict=True):
            if id_of(body) not in answered:
                rest.bodies[number].append(body)
                rest.kinds[number].append(kind)
                rest.turns.append(number)
    return rest


def answered_ids(session: LoadSession) -> set[str]:
    """Return the ClOrdIDs for which a session has received a report."""
    received = b"".join(chunk for _, chunk in session.arrivals)
    return {found.decode() for found in ANSWERED.findall(received)}


def id_of(body: str) -> str:
    """Return the ClOrdID(11) of a request."""
    found = CL_ORD_ID.search(body)
    assert found is not None
    return found[1]


def order_ids(program: OrderProgram) -> Counter[str]:
    """Count the ClOrdIDs of a program's NewOrderSingle(D) requests."""
    return Counter(
        id_of(body)
        for bodies, kinds in zip(program.bodies, program.kinds, strict=True)
        for body, kind in zip(bodies, kinds, strict=True)
        if kind == ord("D")
    )


def accepted_ids(data: Path) -> Counter[str]:
    """Count the ClOrdIDs of the accepted orders on a stopped venue's trade tapes."""
    log = open_log(data)
    tapes = (
        decode_tape(record.payload)
        for name in ("sym-1", "sym-2")
        for record in log.records(name)
        if record.stream == STREAM
    )
    return Counter(report.cl_ord_id for report in tapes if isinstance(report, OrderAccepted))
