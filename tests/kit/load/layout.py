"""Generates venue configs with any number of members, gateways and partitions, for benchmarks and tests."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from argon2 import PasswordHasher

from tests.kit.load.config import RAISED_LIMITS
from tests.kit.load.fix_text import PASSWORD, VENUE
from tests.kit.load.order_program import SYMBOLS
from tests.kit.ports import DROP_COPY_OFFSET, HTTP_OFFSET, MARKET_DATA_OFFSET, ORDER_ENTRY_OFFSET

PORT_BASE = 9000


@dataclass(frozen=True, slots=True)
class VenueLayout:
    """The size of a venue, with one to four symbol partitions. Sessions are named `P001-1`, drop copies `P001-C`.

    `drop_copy_count` participants have a drop copy. These use `drop_copy_gateways` dedicated gateways or, if that is 0,
    the order-entry gateways, as in the demo. `disconnect_grace_s`, if set, enables cancel on disconnect for each
    participant's last session. `market_data_count` sessions, if any, get the demo's market data processes.
    """

    symbol_partitions: int = 4
    user_partitions: int = 2
    participants: int = 4
    sessions_each: int = 2
    gateways: int = 2
    drop_copy_count: int = 0
    drop_copy_gateways: int = 2
    market_data_count: int = 0
    disconnect_grace_s: int | None = None
    limits: Mapping[str, int] = field(default_factory=dict)

    @property
    def symbols(self) -> dict[str, str]:
        """The partition of each OrderProgram symbol, spread evenly."""
        return {
            symbol: f"sym-{1 + index * self.symbol_partitions // len(SYMBOLS)}" for index, symbol in enumerate(SYMBOLS)
        }

    @property
    def members(self) -> list[str]:
        """The participants' names."""
        return [f"P{number:03}" for number in range(1, self.participants + 1)]

    @property
    def order_entry(self) -> list[str]:
        """SenderCompIDs of the order-entry sessions."""
        return [f"{member}-{number}" for member in self.members for number in range(1, self.sessions_each + 1)]

    @property
    def drop_copies(self) -> list[str]:
        """SenderCompIDs of the drop-copy sessions."""
        return [f"{member}-C" for member in self.members[: self.drop_copy_count]]

    @property
    def subscribers(self) -> list[str]:
        """SenderCompIDs of the market data sessions."""
        return [f"{self.members[0]}-{number}-M" for number in range(1, self.market_data_count + 1)]

    @property
    def _sessions(self) -> list[str]:
        return self.order_entry + self.drop_copies + self.subscribers

    def write(self, directory: Path) -> Path:
        """Write the config and credentials to `directory` and return the config's path."""
        hashed = PasswordHasher(time_cost=2, memory_cost=8, parallelism=1).hash(PASSWORD)  # cheap to verify
        passwords = "".join(f'{name} = "{hashed}"\n' for name in self._sessions)
        (directory / "credentials.toml").write_text(f"[passwords]\n{passwords}")
        file = directory / "venue.toml"
        file.write_text("\n".join(self._tables()))
        return file

    def _tables(self) -> Iterator[str]:
        yield (
            f'[venue]\nname = "network"\ncomp_id = "{VENUE}"\ncredentials = "credentials.toml"\nhost = "127.0.0.1"\n'
            f"port_base = {PORT_BASE}\ntrial = true\nrequire_credit_check = false\n"
        )
        yield "[durability]\nsettle_level = 1\n"
        symbol_partitions = [f"sym-{number}" for number in range(1, self.symbol_partitions + 1)]
        user_partitions = [f"user-{number}" for number in range(1, self.user_partitions + 1)]
        for name in symbol_partitions + user_partitions:
            yield f'[partition.{name}]\nhome = "sequencer"\n'
        yield from self._processes(symbol_partitions)
        for symbol, partition in self.symbols.items():
            yield (
                f'[[instrument]]\nsymbol = "{symbol}"\npartition = "{partition}"\ntick = "0.01"\nlot = "1"\n'
                "largest_order = 1000000\n"
            )
        for number, member in enumerate(self.members):
            user_partition = user_partitions[number % len(user_partitions)]
            yield f'[[participant]]\nname = "{member}"\nuser_partition = "{user_partition}"\n'
        grace = self.disconnect_grace_s
        cancels = "" if grace is None else f"cancel_on_disconnect = true\ndisconnect_grace_s = {grace}\n"
        for number, session in enumerate(self._sessions):
            purpose = {"C": "drop_copy", "M": "market_data"}.get(session[-1], "order_entry")
            yield (
                f'[[session]]\ncomp_id = "{session}"\nparticipant = "{session.partition("-")[0]}"\n'
                f'purpose = "{purpose}"\nhome_partition = "{symbol_partitions[number % len(symbol_partitions)]}"\n'
                + (cancels if session.endswith(f"-{self.sessions_each}") else "")
            )
        limits = {"stall_timeout_ms": 120_000, **RAISED_LIMITS, **self.limits}  # as in bench.toml
        yield "[limits]\n" + "".join(f"{name} = {value}\n" for name, value in limits.items())

    def _processes(self, symbol_partitions: list[str]) -> Iterator[str]:
        yield '[process.sequencer]\nruns = ["sequencer"]\n'
        for kind in ("matcher", "partitioner", "clock", *(("marketdata",) if self.market_data_count else ())):
            for tag in "ab":
                roles = ", ".join(f'"{kind}:{partition}:{tag}"' for partition in symbol_partitions)
                yield f"[process.{kind}-{tag}]\nruns = [{roles}]\n"
        drop_copy_port = f"drop_copy_port = {PORT_BASE + DROP_COPY_OFFSET}\n" if self.drop_copy_count else ""
        for number in range(1, self.gateways + 1):
            ports = f"order_entry_port = {PORT_BASE + ORDER_ENTRY_OFFSET}\n"
            yield _gateway(f"gateway-{number}", ports if self.drop_copy_gateways else ports + drop_copy_port)
        if drop_copy_port:
            for number in range(1, self.drop_copy_gateways + 1):
                yield _gateway(f"copies-{number}", drop_copy_port)
        if self.market_data_count:
            yield _gateway("gateway-md", f"market_data_port = {PORT_BASE + MARKET_DATA_OFFSET}\n")
        yield f'[process.monitor]\nruns = ["monitor"]\nhttp_port = {PORT_BASE + HTTP_OFFSET}\n'


def _gateway(name: str, ports: str) -> str:
    return f'[process.{name}]\nruns = ["gateway"]\n{ports}'
