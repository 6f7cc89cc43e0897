"""Runs `ordinal dropcopy` on a sample in the test's process, which spares each command the import of SQLAlchemy."""

import asyncio
import io
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, redirect_stdout
from pathlib import Path
from typing import Any

from ordinal.cli.app import run_command
from ordinal.dropcopy.config import load_config
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.service import create_role, run_service


class Ingester:
    """The config in a directory, with the database at `url`. That is opened as by a start, and so migrated."""

    def __init__(self, directory: Path, url: str) -> None:
        self.directory, self.url = directory, url
        self._file = directory / "dropcopy.toml"
        with closing(Database(url)) as database:
            database.create(load_config(self._file, {}).source.identity)

    def report(self, command: str, *options: str) -> Any:
        """Run a command with `--json`, and return the document, whatever the exit code."""
        with redirect_stdout(io.StringIO()) as output:
            run_command(["dropcopy", command, str(self._file), "--db", self.url, "--json", *options])
        return json.loads(output.getvalue())

    def list_rows(self, command: str, keys: str, *options: str) -> list[str]:
        """Return a line for each row of a command, with the values of the space-separated `keys`."""
        return [" ".join(str(row[key]) for key in keys.split()) for row in self.report(command, *options)]

    def list_problems(self) -> list[str]:
        """Return the code and the reason of each health check that fails."""
        return [f"{check['code']}: {check['reason']}" for check in self.report("status")["checks"] if check["code"]]

    @asynccontextmanager
    async def running(self, address: str) -> AsyncIterator[None]:
        """Run the recorder and the consumers."""
        config = load_config(self._file, {"database": self.url, "source": {"connect": address}})
        roles, stop = {name: create_role(name, config) for name in ("recorder", *config.consumers)}, asyncio.Event()
        service = asyncio.create_task(run_service(config, roles, False, stop))
        try:
            yield
        finally:
            stop.set()
            await service
