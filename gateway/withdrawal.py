"""Disconnects a gateway's clients while its node's network link is congested, so that they fail over to another node.

A gateway on a congested link is never completely cut off. Enough traffic gets through to keep its sessions alive, but
the gateway rejects their orders and delays their reports indefinitely. A member's engine would stay on that gateway,
because an engine fails over only when it is disconnected.

So the gateway *withdraws* its ports: it disconnects its clients, and turns new ones away. It does so only if it has
fallen behind *and* its link is congested. Neither is enough alone: a gateway also falls behind when the whole venue
does, and a gateway on a slow link may still keep up. The gateway stays in service if the cluster needs its node for a
quorum.

Once the gateway keeps up again, it accepts clients again, even if the link is still congested. Some clients may have no
other gateway left.
"""

import asyncio
from collections.abc import Callable, Collection

from exchange.hosting.polling import fetch_own_slowness
from exchange.hosting.process_config import ProcessConfig
from exchange.telemetry.log import logger
from exchange.telemetry.status import SlowCause, StallResponse
from gateway.transport.acceptor import Acceptor

_CHECK_S = 1.0
_CALM_CHECKS = 10
"""The number of consecutive checks that must find no reason to withdraw before clients are accepted again."""
log = logger()


async def withdraw_while_congested(
    config: ProcessConfig, acceptors: Collection[Acceptor], find_problem: Callable[[], str]
) -> None:
    """Withdraw and restore the ports of `acceptors`, until cancelled.

    `find_problem` returns why the gateway is behind, or an empty string if it keeps up.
    """
    calm_checks = _CALM_CHECKS
    while acceptors:
        await asyncio.sleep(_CHECK_S)
        was_withdrawn, problem = calm_checks < _CALM_CHECKS, find_problem()
        calm_checks = 0 if problem and await _is_node_congested(config) else calm_checks + 1
        is_withdrawn = calm_checks < _CALM_CHECKS
        if is_withdrawn and not was_withdrawn:
            log.error("clients disconnected because this node's link is congested", problem=problem)
        elif was_withdrawn and not is_withdrawn:
            log.info("clients accepted again")
        for acceptor in acceptors:
            acceptor.set_withdrawn(is_withdrawn)


async def _is_node_congested(config: ProcessConfig) -> bool:
    """Return whether this node's indexer reports a congested link, and the cluster has a quorum without this node."""
    slow = await fetch_own_slowness(config)
    return slow is not None and slow.cause is SlowCause.CONGESTION and slow.response is not StallResponse.NEEDED
