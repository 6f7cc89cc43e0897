"""`ordinal admin CONFIG ...` on the command line: parses, and has the operator's desk do one thing."""

import getpass
import tomllib
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Annotated, Any

import typer
import uvloop

from exchange.records.trading.reference_data import CONFIG
from exchange.telemetry.log import set_up_logging
from gateway.sessions.credentials import hashed_password
from operations.admin.client import AdminClient, Signature, accept_loss, operator_desk
from operations.cli import completion
from operations.cli.parameters import Config, Data, read_password
from operations.config.loader import load_venue
from operations.config.process_plan import default_data_dir
from operations.errors import UsageError
from operations.supervisor.reload import reload as reload_venue

PortBase = Annotated[int | None, typer.Option("--port-base", help="As the venue was started with.")]
By = Annotated[str | None, typer.Option("--by", metavar="NAME", help="Who commands. Default: the login name.")]
Why = Annotated[str, typer.Option("--why", metavar="TEXT", help="Why; it stands in the record.")]
Symbol = Annotated[str, typer.Argument(metavar="SYMBOL", help="Such as ALFA.", autocompletion=completion.symbols)]
CompId = Annotated[
    str,
    typer.Argument(
        metavar="COMP_ID", help="SenderCompID of the session, such as ACME-1.", autocompletion=completion.sessions
    ),
]

admin_app = typer.Typer(no_args_is_help=True)
_instrument = typer.Typer(no_args_is_help=True)
_participant = typer.Typer(no_args_is_help=True)
_session = typer.Typer(no_args_is_help=True)
admin_app.add_typer(_instrument, name="instrument", help="Add, halt and resume instruments.")
admin_app.add_typer(_participant, name="participant", help="Add participants.")
admin_app.add_typer(_session, name="session", help="Add, remove and reset FIX sessions, and change their passwords.")


@admin_app.callback()
def admin(context: typer.Context, config: Config) -> None:
    """Steer a running venue. Each command is a record that says who, when and why.

    Example: ordinal admin config/demo.toml instrument halt ALFA --why "news pending"
    """
    context.obj = config


@_instrument.command("add")
def add_instrument(
    context: typer.Context,
    symbol: Annotated[str, typer.Argument(metavar="SYMBOL", help="A new one, such as EPSI.")],
    partition: Annotated[str, typer.Option(help="The symbol partition it trades in, such as sym-1.")],
    tick: Annotated[str, typer.Option(help="Smallest price step, such as 0.01.")],
    lot: Annotated[str, typer.Option(help="Smallest quantity step, such as 1.")],
    largest_order: Annotated[int, typer.Option(help="Largest order, in lots.")],
    price_band: Annotated[str | None, typer.Option(help="Percent around the last trade. Default: none.")] = None,
    data: Data = None,
    port_base: PortBase = None,
    by: By = None,
    why: Why = "",
) -> None:
    """An instrument begins to trade.

    Example: ordinal admin config/demo.toml instrument add EPSI --partition sym-1 --tick 0.01 --lot 1
    --largest-order 1000000
    """
    table = {
        "symbol": symbol, "partition": partition, "tick": tick, "lot": lot, "largest_order": largest_order,
        "price_band": price_band,
    }  # fmt: skip
    _steer(context, data, port_base, by, why, lambda desk: desk.add_instrument(table))


@_instrument.command("halt")
def halt_instrument(
    context: typer.Context, symbol: Symbol, data: Data = None, port_base: PortBase = None, by: By = None, why: Why = ""
) -> None:
    """Let nothing enter an instrument's book until it is resumed; orders in it may be canceled.

    Example: ordinal admin config/demo.toml instrument halt ALFA --why "news pending"
    """
    _steer(context, data, port_base, by, why, lambda desk: desk.halt(symbol))


@_instrument.command("resume")
def resume_instrument(
    context: typer.Context, symbol: Symbol, data: Data = None, port_base: PortBase = None, by: By = None, why: Why = ""
) -> None:
    """Let a halted instrument trade again.

    Example: ordinal admin config/demo.toml instrument resume ALFA
    """
    _steer(context, data, port_base, by, why, lambda desk: desk.resume(symbol))


@_participant.command("add")
def add_participant(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NAME", help="Such as DUNE.")],
    user_partition: Annotated[str, typer.Option(help="Where its reports are sequenced, such as user-1.")],
    data: Data = None,
    port_base: PortBase = None,
    by: By = None,
    why: Why = "",
) -> None:
    """A participant may trade; its sessions are added after it.

    Example: ordinal admin config/demo.toml participant add DUNE --user-partition user-2
    """
    table = {"name": name, "user_partition": user_partition}
    _steer(context, data, port_base, by, why, lambda desk: desk.add_participant(table))


@_session.command("add")
def add_session(
    context: typer.Context,
    comp_id: Annotated[str, typer.Argument(metavar="COMP_ID", help="SenderCompID of the new session, such as DUNE-1.")],
    participant: Annotated[str, typer.Option(help="Whose orders it enters.")],
    home_partition: Annotated[
        str | None, typer.Option(help="Rejects its orders for unknown symbols. Default: the config's first.")
    ] = None,
    purpose: Annotated[str, typer.Option(help="order_entry or drop_copy.")] = "order_entry",
    options: Annotated[
        list[str] | None,
        typer.Option("--set", metavar="KEY=VALUE", help="A key of a session, as the config writes it; repeatable."),
    ] = None,
    data: Data = None,
    port_base: PortBase = None,
    by: By = None,
    why: Why = "",
) -> None:
    """A FIX session may log on. Its password is asked for, or read from a pipe; the record has its argon2 hash.

    Example: ordinal admin config/demo.toml session add DUNE-1 --participant DUNE --set cancel_on_disconnect=true
    """
    home = home_partition or load_venue(context.obj).symbol_partitions[0]
    table = _session_options(options or ()) | {
        "comp_id": comp_id, "participant": participant, "purpose": purpose, "home_partition": home,
    }  # fmt: skip
    password_hash = hashed_password(read_password("session add", f"Password of {comp_id}"))
    _steer(context, data, port_base, by, why, lambda desk: desk.add_session(table, password_hash))


def _session_options(assignments: Iterable[str]) -> dict[str, Any]:
    """What `--set` gives, each a line of TOML."""
    options: dict[str, Any] = {}
    for assignment in assignments:
        try:
            options |= tomllib.loads(assignment)
        except tomllib.TOMLDecodeError as error:
            what = f"--set: {assignment} is not allowed; allowed: KEY=VALUE as the config writes it, text in quotes"
            raise UsageError(what) from error
    return options


@_session.command("remove")
def remove_session(
    context: typer.Context,
    comp_id: Annotated[str, typer.Argument(metavar="COMP_ID", help="A session that was added, such as DUNE-1.")],
    data: Data = None,
    port_base: PortBase = None,
    by: By = None,
    why: Why = "",
) -> None:
    """A FIX session that was added may log on no more; a client that is logged on is logged out.

    Added again, it has the new password. Its orders stay.

    Example: ordinal admin config/demo.toml session remove DUNE-1 --why "password lost"
    """
    _steer(context, data, port_base, by, why, lambda desk: desk.remove_session(comp_id))


@_session.command("password")
def change_password(
    context: typer.Context, comp_id: CompId, data: Data = None, port_base: PortBase = None, by: By = None, why: Why = ""
) -> None:
    """A FIX session has another password, from its next Logon on. It is asked for, or read from a pipe.

    Example: ordinal admin config/demo.toml session password ACME-1 --why "forgotten"
    """
    password_hash = hashed_password(read_password("session password", f"New password of {comp_id}"))
    _steer(context, data, port_base, by, why, lambda desk: desk.change_password(comp_id, password_hash))


@_session.command("reset")
def reset_session(
    context: typer.Context, comp_id: CompId, data: Data = None, port_base: PortBase = None, by: By = None, why: Why = ""
) -> None:
    """Both numberings of a FIX session begin again at 1; a client that is logged on is logged out first.

    Example: ordinal admin config/demo.toml session reset ACME-1 --why "client lost its store"
    """
    _steer(context, data, port_base, by, why, lambda desk: desk.reset_session(comp_id))


@admin_app.command()
def cancel(
    context: typer.Context,
    order_id: Annotated[str, typer.Argument(metavar="ORDER_ID", help="OrderID(37), such as sym-1-1234.")],
    data: Data = None,
    port_base: PortBase = None,
    by: By = None,
    why: Why = "",
) -> None:
    """End an order on behalf of its member.

    Example: ordinal admin config/demo.toml cancel sym-1-1234 --why "asked for by telephone"
    """
    _steer(context, data, port_base, by, why, lambda desk: desk.cancel(order_id))


@admin_app.command("quarantine")
def quarantine_position(
    context: typer.Context,
    partition: Annotated[str, typer.Argument(metavar="PARTITION", help="A symbol partition, such as sym-1.")],
    position: Annotated[int, typer.Argument(metavar="POSITION", min=0, help="Of the record, as health names it.")],
    why: Annotated[str, typer.Option("--why", metavar="TEXT", help="Why; it stands in the record.")],
    decoder: Annotated[str, typer.Option(help="Which decoders it crashes: matcher or partitioner.")] = "matcher",
    data: Data = None,
    port_base: PortBase = None,
    by: By = None,
) -> None:
    """Have a record rejected unread that crashes both copies of a decoder, so that they go on behind it.

    Example: ordinal admin config/demo.toml quarantine sym-1 1234 --why "crashes matchers, see the log"
    """
    _steer(context, data, port_base, by, why, lambda desk: desk.quarantine(partition, position, decoder))


@admin_app.command("activate")
def activate_version(
    context: typer.Context,
    kind: Annotated[str, typer.Argument(metavar="KIND", help="matcher or partitioner.")],
    partition: Annotated[str, typer.Argument(metavar="PARTITION", help="The symbol partition that it reads.")],
    version: Annotated[str, typer.Option(help="The installed version, as shown by `ordinal status`.")],
    why: Annotated[str, typer.Option("--why", metavar="TEXT", help="Why; it stands in the record.")],
    data: Data = None,
    port_base: PortBase = None,
    by: By = None,
) -> None:
    """Let the installed version of a decoder take over from the one that runs, at one position for both copies.

    Example: ordinal admin config/demo.toml activate matcher sym-1 --version 2 --why "release 12"
    """
    _steer(context, data, port_base, by, why, lambda desk: desk.activate(kind, partition, version))


@admin_app.command()
def reload(context: typer.Context, data: Data = None, by: By = None, why: Why = "") -> None:
    """Let the running venue grow by what its config has by now: reference data, sessions, partitions, processes.

    Nothing that runs is restarted, and nobody is logged out.

    Example: ordinal admin config/demo.toml reload
    """
    config: Path = context.obj
    signature = _signature(by, why)
    set_up_logging("admin", "critical")
    print(uvloop.run(reload_venue(config, data or default_data_dir(config), signature.who, signature.why)))


@admin_app.command("accept-loss")
def accept_loss_of_log(
    context: typer.Context,
    why: Annotated[str, typer.Option("--why", metavar="TEXT", help="Why; it stands in the record.")],
    data: Data = None,
    by: By = None,
) -> None:
    """Let a venue whose log is gone go on with the longest copy that is left, or with none.

    For a venue that is stopped, or whose sequencer rejects to start. What the copies lack is lost.

    Example: ordinal admin config/demo.toml accept-loss --why "the disk of the log burnt"
    """
    config: Path = context.obj
    signature = Signature(_login_name() if by is None else by, why)
    print(accept_loss(load_venue(config), data or default_data_dir(config), signature))


@admin_app.command("accept-damage")
def accept_damage(
    context: typer.Context,
    file: Annotated[Path, typer.Argument(metavar="FILE", help="The damaged segment, as health names it.")],
    why: Why,
    data: Data = None,
    port_base: PortBase = None,
    by: By = None,
) -> None:
    """Accept the loss of the damaged records in a log segment that cannot be restored.

    Sessions skip the lost reports and receive a News message that lists them.

    Example: ordinal admin config/demo.toml accept-damage data/demo/log/segment-00000002.log --why "no backup"
    """
    _steer(context, data, port_base, by, why, lambda desk: desk.accept_damage(file))


def _steer(
    context: typer.Context,
    data: Path | None,
    port_base: int | None,
    by: str | None,
    why: str,
    command: Callable[[AdminClient], Awaitable[str]],
) -> None:
    """Have one command done at the desk, and print what it answers."""
    config: Path = context.obj
    venue = load_venue(config, port_base)
    signature = _signature(by, why)
    set_up_logging("admin", "critical")

    async def work() -> str:
        async with operator_desk(venue, data or default_data_dir(config), signature) as desk:
            return await command(desk)

    print(uvloop.run(work()))


def _signature(by: str | None, why: str) -> Signature:
    """Who commands. UsageError for a name that nobody has."""
    who = _login_name() if by is None else by
    if who in ("", CONFIG):
        raise UsageError(f'--by: "{who}" is not allowed; allowed: the name of a person or a program')
    return Signature(who, why)


def _login_name() -> str:
    try:
        return getpass.getuser()
    except (OSError, KeyError) as error:  # a container may run as a user without a name
        raise UsageError("--by: this login has no name; allowed: the name of a person or a program") from error
