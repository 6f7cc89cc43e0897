"""Joins a running venue with plain JSON."""

from typing import Any

import aiohttp

from tests.kit.running_venue import RunningVenue

CODE = "K7M2QX"
PLAYER = {"opening_balances": {"USD": "1000"}, "leaderboard": True}
"""The keys for new participants."""


def format_url(venue: RunningVenue, port: int = 0) -> str:
    """Return the URL of a port, by default the monitor's."""
    return f"http://{venue.host}:{port or venue.http_port}"


async def join(venue: RunningVenue, name: str, code: str = CODE, port: int = 0, **more: str) -> tuple[int, Any]:
    """Send one join on a new connection, and return the status and the body."""
    body = {"code": code, "name": name, **more}
    async with aiohttp.request("POST", f"{format_url(venue, port)}/api/v1/join", json=body) as response:
        return response.status, await response.json()
