"""The addresses at which the teacher and the players reach a game."""

import socket
from contextlib import suppress
from ipaddress import ip_address

import psutil
import segno

from ordinal.config.process_plan import join_address
from ordinal.game.messages import Invitation

PLAYER_PAGE, TEACHER_PAGE, PROJECTOR_PAGE = "/play", "/teach", "/show"
ALL_INTERFACES = "0.0.0.0"

_LOOPBACK = "127.0.0.1"
_ELSEWHERE = ("192.0.2.1", 9)
"""An address for documentation (RFC 5737). Connecting a UDP socket to it selects a route, and sends nothing."""


def format_own_origin(host: str, port: int) -> str:
    """Return the origin at which this machine reaches a port that listens on `host`."""
    return f"http://{join_address(_LOOPBACK if host in (ALL_INTERFACES, '::') else host, port)}"


def list_network_origins(host: str, port: int) -> list[str]:
    """Return the origins at which other machines may reach that port, the most likely first.

    That is the address of the default route, unless it belongs to a VPN. If the machine is on no network, it is the
    loopback address.
    """
    if host not in (ALL_INTERFACES, "::"):
        return [format_own_origin(host, port)]
    default, states = _find_default_address(), psutil.net_if_stats()
    found = [
        address
        for interface, addresses in psutil.net_if_addrs().items()
        if interface in states and states[interface].isup
        for address in addresses
        if address.family == socket.AF_INET and not ip_address(address.address).is_loopback
    ]
    found.sort(key=lambda it: (it.ptp is not None, it.address != default))  # a tunnel has a point-to-point peer
    return [f"http://{address}:{port}" for address in [it.address for it in found] or [_LOOPBACK]]


def _find_default_address() -> str | None:
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect(_ELSEWHERE)
        return str(probe.getsockname()[0])
    return None


def create_invitation(origin: str, fragment: str) -> Invitation:
    """Return the address of the players' page, with a link and a QR code that also have a URL fragment."""
    link = f"{origin}{PLAYER_PAGE}#{fragment}"
    rows = ["".join("1" if is_dark else "0" for is_dark in row) for row in segno.make_qr(link, mask=0).matrix]
    return Invitation(origin + PLAYER_PAGE, link, rows)
