"""Runs a CountingSession in a subprocess, so that its reads do not delay the sessions being measured."""

import asyncio
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import uvloop

from bench.counting_session import CountingSession, connect

READ, PAUSE = b"read\n", b"pause\n"


class ReaderProcess:
    """The parent's handle on the subprocess."""

    def __init__(self, process: Process) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._commands, self._answers = process.stdin, process.stdout

    async def set_reading(self, enabled: bool) -> int:
        """Resume or pause reading, and return the number of reports received so far."""
        self._commands.write(READ if enabled else PAUSE)
        return int(await self._answers.readline())


@asynccontextmanager
async def reader_process(comp_id: str, host: str, port: int) -> AsyncIterator[ReaderProcess]:
    """Start a subprocess that logs on, and stop it on exit."""
    arguments = ("-m", "bench.reader_process", comp_id, host, str(port))
    process = await asyncio.create_subprocess_exec(sys.executable, *arguments, stdin=PIPE, stdout=PIPE)
    try:
        yield ReaderProcess(process)
    finally:
        assert process.stdin is not None
        process.stdin.close()
        await process.wait()


async def _main(comp_id: str, host: str, port: int) -> None:
    session = await connect(CountingSession(comp_id), host, port)
    await session.logged_on
    while command := await asyncio.to_thread(sys.stdin.buffer.readline):
        session.set_reading(command == READ)
        print(session.received, flush=True)
    session.close()


if __name__ == "__main__":
    uvloop.run(_main(sys.argv[1], sys.argv[2], int(sys.argv[3])))
