"""`ordinal init`, `ordinal create` and `ordinal demo`, which write the files of a new venue."""

import os
import re
import secrets
import shlex
import sys
import tomllib
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Literal, NamedTuple

import typer

from exchange.runtime.files import find_paths, make_directory, path_exists, sync_directory, sync_file
from exchange.runtime.reasons import system_reason_of
from gateway.sessions.credentials import hashed_password
from ordinal.cli.parameters import AllowDemoCredentials, Config, Data, Host, PlainTcp, PortBase, print_notice
from ordinal.cli.venue_command import serve_venue, show_errors_on_terminal
from ordinal.cli.venue_user import become_venue_user
from ordinal.config.loader import default_credentials_file, load_venue
from ordinal.config.location import CONFIG_VARIABLE, DEFAULT_CONFIG
from ordinal.config.tables import DEFAULT_PORT_BASE
from ordinal.config_paths import place_data_dir
from ordinal.errors import CommandError, PortsInUseError, UsageError
from ordinal.http.tokens import generate_token, hash_token
from ordinal.monitor.failed_start import record_failed_start
from ordinal.supervisor.data_directory import create_default_venue, create_venue

_SPOT_CONFIG = """\
# An Ordinal venue. The keys are described in docs/reference/config.md of the Ordinal repository.

[venue]
name = "venue"
id = "VENUE_ID"
# data_dir = "/var/lib/ordinal"         # the default is data/venue; run `ordinal create` once for another
comp_id = "ORDINAL"                     # clients send it as TargetCompID(56)
port_base = 9000                        # order entry 9001, drop copy 9002, market data 9003, ledger 9070, console 9080
require_credit_check = true             # every member trades only with its funds and its credit lines
self_trade_prevention = "cancel_newest" # no member trades with itself
# layout = "single"                     # for a laptop; or "low-latency"; "parallel" for many cores; default "standard"
# day_end = "17:00"                     # when Day orders expire; the default is midnight
# time_zone = "America/New_York"

# The assets add the ledger, which books every trade.

[[asset]]
name = "USD"
scale = 2                               # decimal places

[[asset]]
name = "BTC"
scale = 8

[instrument_defaults]                   # for every instrument that states no other value, however it is added
price_protection = "5%"                 # how far a market order trades from the last price, or a stop from its own
price_band = "5"                        # percent around the last price; a trade beyond it waits for an auction
volatility_auction_s = 60               # the length of that auction, in which a mistyped order can be canceled

[[instrument]]
symbol = "BTC/USD"
tick = "0.01"                           # the price step, in USD
lot = "0.0001"                          # the quantity step, in BTC
largest_order = "100"                   # in BTC
# reference_price = "60000"             # the band measures from this until the first trade

[[participant]]
name = "ACME"
opening_balances = { USD = 10_000_000, BTC = 100 }  # deposited once; remove them before a start with real funds
# credit_lines = { BTC = 5 }            # lets it sell short
# self_trade_prevention = "off"         # for a broker, whose customers may trade with each other

[[participant]]
name = "BOLT"
opening_balances = { USD = 10_000_000, BTC = 100 }

# Each session needs a password hash in venue.credentials.toml.

[[session]]
comp_id = "ACME-1"                      # the client's SenderCompID(49); an order-entry session by default
participant = "ACME"

[[session]]
comp_id = "BOLT-1"
participant = "BOLT"

[[session]]
comp_id = "ACME-DC"
participant = "ACME"
purpose = "drop_copy"
feed_heartbeat_s = 3                    # lets `ordinal dropcopy` tell a quiet market from a stalled feed

[[session]]
comp_id = "ACME-MD"
participant = "ACME"
purpose = "market_data"
"""

_PREDICTION_CONFIG = """\
# An Ordinal prediction market. The Ordinal repository has its guide in docs/venue/prediction-market.md,
# and describes the keys in docs/reference/config.md.

[venue]
name = "venue"
id = "VENUE_ID"
# data_dir = "/var/lib/ordinal"         # the default is data/venue; run `ordinal create` once for another
port_base = 9000                        # order entry 9001, drop copy 9002, market data 9003, ledger 9070, console 9080
require_credit_check = true             # every member trades only with its cash
self_trade_prevention = "cancel_newest" # no member trades with itself
# layout = "single"                     # for a laptop; or "low-latency"; "parallel" for many cores; default "standard"
# time_zone = "America/New_York"        # Day orders expire at midnight in this zone

[[asset]]
name = "USD"
scale = 2                               # decimal places

[instrument_defaults]                   # for every contract that states no other value, however it is added
max_position = 10000                    # of each member, long or short
taker_fee = "1"                         # in percent
fee_basis = "symmetric"                 # of price x (max_price - price) / max_price, so both outcomes pay alike
price_protection = "10%"                # of max_price: a stop at 0.50 sells down to 0.40, and no further
min_settlement_delay_s = 600            # a result is paid at least this long after you announce it

[[instrument]]
symbol = "RAIN"
description = "Pays 1 USD if the airport's weather station reports rain on Saturday, and otherwise 0."
cash_settled = true                     # a contract, which you settle at its final price
max_price = "1"                         # the most that it pays, which a seller gives as collateral; cannot change
tick = "0.01"
lot = "1"
largest_order = 1000
# closes_at = 2030-06-01T00:00:00Z      # set this to a time before the result can be known
"""

_CREDENTIALS = """\
# Hashes of the venue's passwords and tokens. `ordinal hash-password` generates the hash of a new password.
# Keep this file out of version control, with mode 0600.

[secrets]
jetstream = "{secret}"  # used once the venue is a cluster

[passwords]
{hashes}
# This token can change nothing. To create one that can:
#   ordinal admin token add ops --role administrator
[tokens.console]
sha256 = "{token_hash}"
role = "viewer"
shared_references = true                # shares ledger references with the command line
"""

_PASSWORDS = """\
# The venue does not read this file. Give each member its passwords, store the token, and delete the file.

[passwords]
{passwords}
[tokens]
console = "{token}"  # opens the console's private views, and can change nothing
"""

_IGNORED = """\
# The venue's secrets, and its data, with which a clone would issue the same IDs again.
/venue.credentials.toml
/passwords.toml
/.venue.new-venue
/data
/backups
"""

_SPOT_STEPS = """\
wrote {config}: BTC/USD, the ledger, two funded participants and their FIX sessions
wrote {credentials}: the password hashes
wrote {passwords}: the passwords in plain text; hand them out, then delete the file

Start the venue:
  {start}

Trade from another terminal:
  ordinal client 127.0.0.1:9001 --session ACME-1"""

_PREDICTION_STEPS = """\
wrote {config}: the ledger and the collateralized contract RAIN
wrote {credentials}: the hash of the console's token
wrote {passwords}: that token in plain text; store it, then delete the file

Start the venue:
  {start}

Add a member from another terminal, and then trade in the console with its token:
  ordinal admin participant add ada
  ordinal ledger deposit ada 100 USD --ref wire-1
  ordinal admin token add ada --role trader --participant ada"""


class _Template(NamedTuple):
    config: str
    next_steps: str


_TEMPLATES = {
    "spot": _Template(_SPOT_CONFIG, _SPOT_STEPS),
    "prediction": _Template(_PREDICTION_CONFIG, _PREDICTION_STEPS),
}

_INSTALLED, _CHECKED_OUT = Path(__file__).parents[1] / "demo", Path(__file__).parents[2] / "config"
"""The directory of the demo's files in an installed wheel, and in a checkout."""
_DEMO_CONFIG = Path("demo.toml")
_PATTERNS = ("demo.toml", "demo.credentials.toml", "dropcopy.toml", "functions/*.wat")
_INGESTION_CONFIG = Path("dropcopy.toml")
_LOOPBACK_PORT = re.compile(r"(?<=127\.0\.0\.1:)[0-9]+")
_VENUE_NAME = "demo"


def init(
    directory: Annotated[Path, typer.Argument(metavar="DIR", help="Created if it does not exist.")] = Path(),
    template: Annotated[
        Literal["spot", "prediction"],
        typer.Option(help="spot has BTC/USD and two funded members, and prediction a collateralized contract."),
    ] = "spot",
) -> None:
    """Write the config of a new venue, with its ID and generated passwords, and prepare its data directory.

    No file is ever overwritten. The secrets and the data are added to .gitignore.

    Example: ordinal init my-venue
    """
    config = directory / DEFAULT_CONFIG
    become_venue_user(config, place_data_dir(config))
    credentials, plain = default_credentials_file(config), directory / "passwords.toml"
    text, next_steps = _TEMPLATES[template]
    text = text.replace('"VENUE_ID"', f'"{secrets.token_hex(16)}" # ties this file to its log; never change it')
    # Hexadecimal text needs no quoting in a shell or in a FIX engine's settings.
    passwords = {session["comp_id"]: secrets.token_hex(12) for session in tomllib.loads(text).get("session", ())}
    hashes, token = {name: hashed_password(password) for name, password in passwords.items()}, generate_token()
    keys = _CREDENTIALS.format(secret=secrets.token_hex(32), hashes=_format_keys(hashes), token_hash=hash_token(token))
    create_files(
        directory,
        {
            config: (text, 0o666),
            credentials: (keys, 0o600),
            plain: (_PASSWORDS.format(passwords=_format_keys(passwords), token=token), 0o600),
        },
    )
    _add_to_gitignore(directory, _IGNORED)
    commands = [] if directory.samefile(".") else [f"cd {shlex.quote(str(directory))}"]
    try:
        create_default_venue(load_venue(config))
    except CommandError as error:  # as in a container that has only the config's directory
        print(f"warning: the data directory is not prepared: {error}", file=sys.stderr)
        commands += ["ordinal create --data DIR", "ordinal run --data DIR"]
    else:
        commands += ["ordinal run"]
        _add_to_gitignore(place_data_dir(config), "*\n")
    print(next_steps.format(config=config, credentials=credentials, passwords=plain, start="\n  ".join(commands)))


def _add_to_gitignore(directory: Path, text: str) -> None:
    """Append to a directory's .gitignore, or warn. A clone with the file `new-venue` would open empty with this ID."""
    path = directory / ".gitignore"
    try:
        with path.open("a") as file:
            file.write(f"\n{text}" if file.tell() else text)
            file.flush()
            sync_file(file.fileno())
        sync_directory(directory)
    except OSError as error:
        print_notice(f"warning: {path}: {system_reason_of(error)}; keep the secrets and the data out of git yourself")


def create(config: Config, data: Data = None, port_base: PortBase = None) -> None:
    """Let a new venue start with an empty log, once. An existing log is never touched.

    Without this, a venue refuses an empty data directory, which may be a disk that is not mounted. So never make it a
    part of each start. In a cluster, run it for one node. A restore does not need it.

    To add or replace a disk of an existing venue, use ordinal admin fill-disk instead.

    Example: ordinal create /etc/ordinal/venue.toml --data /var/lib/ordinal
    """
    become_venue_user(config, data)
    venue = load_venue(config, port_base)
    if venue.jetstream is not None and venue.jetstream.generation:
        problem = "set, so only ordinal restore or ordinal move creates the logs"
        raise UsageError(f"{config}: jetstream.generation: {problem}; for a new venue, remove it")
    data_dir = create_venue(venue, data).resolve()
    _add_to_gitignore(data_dir, "*\n")
    print(f"{data_dir}: the next start here creates the log of {venue.name}")


def _format_keys(values: Mapping[str, str]) -> str:
    return "".join(f'{key} = "{value}"\n' for key, value in values.items())


def create_files(directory: Path, files: Mapping[Path, tuple[str, int]]) -> None:
    """Create all files, each with its text and mode, or none of them. Raise UsageError if one cannot be created."""
    created: list[Path] = []
    try:
        for path, (text, mode) in files.items():
            make_directory(path.parent, 0o777)
            with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "w") as file:
                created.append(path)
                file.write(text)
                file.flush()
                sync_file(file.fileno())  # the log will have the hashes of passwords that exist only here
            sync_directory(path.parent)
    except OSError as error:
        for path in created:
            path.unlink()
        problem = f"{error.filename or directory}: {system_reason_of(error).lower()}"
        raise UsageError(f"{problem}; nothing was written, choose another directory") from error


def demo(
    data: Data = None,
    port_base: PortBase = None,
    host: Host = None,
    plain_tcp: PlainTcp = False,
    allow_demo_credentials: AllowDemoCredentials = False,
    no_bots: Annotated[bool, typer.Option("--no-bots", help="Leave the order books empty.")] = False,
) -> None:
    """Run the demo venue in this directory, with its trading bots, until Ctrl-C.

    The first run writes venue.toml and the demo's other files here, and overwrites nothing. The data goes to
    data/venue, and a later run continues from it. Every password and the operator's token are `demo`.
    The members' tokens are `acme` and `bolt`.

    Example: ordinal demo --port-base 9100
    """
    become_venue_user(DEFAULT_CONFIG, data)
    written: list[Path] = []
    if not path_exists(DEFAULT_CONFIG):
        written = _write_files(0 if port_base is None else port_base - DEFAULT_PORT_BASE)
    elif (name := load_venue(DEFAULT_CONFIG).name) != _VENUE_NAME:
        remedy = "run ordinal demo in an empty directory"
        raise UsageError(f'{DEFAULT_CONFIG}: is the venue "{name}", not the demo; {remedy}')
    path = shlex.quote(str(DEFAULT_CONFIG.absolute()))
    print(f"For other commands: export {CONFIG_VARIABLE}={path}", flush=True)
    if data is not None:
        print(f"and give them the option --data {shlex.quote(str(data.absolute()))}", flush=True)
    with show_errors_on_terminal(), record_failed_start(DEFAULT_CONFIG, data):
        venue = load_venue(DEFAULT_CONFIG, port_base, host, plain_tcp)
        if venue.accept_clock is None:  # release 1.2 and earlier wrote the file without this key
            venue = replace(venue, accept_clock=True)
        venue = replace(venue, needs_permit=bool(venue.id))  # release 2.0 and earlier wrote no `trial`
        try:
            serve_venue(venue, data, allow_demo_credentials, bots=not no_bots)
        except PortsInUseError:
            for file in written:  # the next run writes them for its own ports
                file.unlink()
            raise


def _write_files(port_shift: int) -> list[Path]:
    """Copy the demo's files to the working directory, and return them. Raise UsageError if one cannot be created.

    `port_shift` is added to the ports of drop-copy ingestion, which would otherwise connect to another venue.
    """
    directory = _INSTALLED if path_exists(_INSTALLED / _DEMO_CONFIG) else _CHECKED_OUT
    sources = sorted(path for pattern in _PATTERNS for path in find_paths(directory, pattern))
    files = {source.relative_to(directory): (source.read_text(), 0o600) for source in sources}
    files[DEFAULT_CONFIG] = files.pop(_DEMO_CONFIG)
    text, mode = files[_INGESTION_CONFIG]
    files[_INGESTION_CONFIG] = _LOOPBACK_PORT.sub(lambda port: str(int(port[0]) + port_shift), text), mode
    create_files(Path(), files)
    print(f"wrote {', '.join(map(str, files))}")
    return list(files)
