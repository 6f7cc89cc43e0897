"""Runs several venues and loads them alternately, so that drift in machine speed affects all equally."""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from bench.counting_session import CountingSession, connect
from bench.load_client import LoadClient
from bench.measured_run import MeasuredRun, run_window
from bench.network_config import VenueLayout
from bench.order_program import seeded_program
from bench.venue_process import generated_venue


class ComparedVenue:
    """One of the venues, with its order-entry sessions logged on and its drop copies being read."""

    def __init__(self, client: LoadClient, processes: dict[str, int]) -> None:
        self._client = client
        self._processes = processes

    async def run(self, orders: int, window: int, seed: int) -> MeasuredRun:
        """Run a load with `window` outstanding requests per session. Each seed can be used only once."""
        program = seeded_program(orders, len(self._client.sessions), seed, f"{seed}-")
        return await run_window(self._client, program, window, self._processes)

    @property
    def sessions(self) -> int:
        """The number of order-entry sessions."""
        return len(self._client.sessions)


@asynccontextmanager
async def compared_venues(scratch: Path, layouts: Sequence[VenueLayout]) -> AsyncIterator[list[ComparedVenue]]:
    """Start and connect to one venue for each layout."""
    async with AsyncExitStack() as stack:
        venues = []
        for layout in layouts:
            venue = await stack.enter_async_context(generated_venue(scratch, layout))
            for comp_id in layout.drop_copies:
                copy = await connect(CountingSession(comp_id), venue.host, venue.drop_copy_port)
                stack.callback(copy.close)
            client = await LoadClient.connect(venue.host, venue.order_entry_port, layout.order_entry)
            stack.push_async_callback(client.close)
            venues.append(ComparedVenue(client, await venue.processes()))
        yield venues
