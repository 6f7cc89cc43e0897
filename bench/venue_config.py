"""The sessions and ports of `bench/bench.toml`, and the default load parameters."""

from pathlib import Path

CONFIG = Path(__file__).with_name("bench.toml")
PARTICIPANTS = ("ACME", "BOLT", "CRUX", "DUNE")
DROP_COPIES = tuple(f"{participant}-C" for participant in PARTICIPANTS)
COMP_IDS = tuple(f"{participant}-{number}" for participant in PARTICIPANTS for number in (1, 2))
WINDOW = 500
ORDERS = 200_000
SEED = 1
ORDER_ENTRY_OFFSET, DROP_COPY_OFFSET = 1, 2
PORT_OFFSETS = (1, 2, 3, 70, 80)


def config_with(directory: Path, **limits: int) -> Path:
    """Copy the bench config to `directory`, appending `limits` to its last table, `[limits]`."""
    config = directory / CONFIG.name
    added = "".join(f"{name} = {value}\n" for name, value in limits.items())
    config.write_text(CONFIG.read_text().replace('credentials = "', f'credentials = "{CONFIG.parent}/') + added)
    return config
