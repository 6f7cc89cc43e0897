"""Text output of the `ordinal ledger` commands, whose tables other commands also use. Names are escaped."""

import sys
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from decimal import Decimal

import msgspec
from msgspec.structs import asdict

from exchange.record_text import printable
from ordinal.api.ledger.responses import Balances, Entry, Outcome, OverdrawnAccount, Page, Status, Transaction

_NUMBERS = {
    "id",
    "amount",
    "total",
    "held",
    "available",
    "reserved",
    "collateral",
    "credit_line",
    "scale",
    "version",
    "key",
    "value",
    "code",
}
_NUMBERS |= {"net_deposits", "quantity", "price", "rank", "equity", "pnl", "unpriced"}
_NUMBERS |= {"average_price", "realized_pnl", "fills", "fee", "fees", "age_s", "watermark", "lag"}
_NUMBERS |= {"open_quantity", "next_in", "next_out", "tick", "lot", "largest_order"}


def print_json(result: object) -> None:
    """Print a response as the API sends it."""
    print(msgspec.json.format(msgspec.json.encode(result), indent=0).decode())


def print_rows(items: Iterable[Mapping[str, object] | msgspec.Struct], empty: str = "none") -> None:
    """Print a table whose columns are the fields of the items. Nothing is truncated to fit the terminal."""
    rows = [asdict(item) if isinstance(item, msgspec.Struct) else item for item in items]
    print("\n".join(format_rows(rows)) if rows else empty)


def format_rows(rows: Sequence[Mapping[str, object]]) -> list[str]:
    """Return the heading of a table, and then a line for each of its rows. There must be at least one."""
    columns = []
    for name in rows[0]:
        cells = [name, *(_format_value(row[name]) for row in rows)]
        width = max(map(len, cells))
        columns.append([cell.rjust(width) if name in _NUMBERS else cell.ljust(width) for cell in cells])
    return ["  ".join(line).rstrip() for line in zip(*columns, strict=True)]


def print_outcomes(outcomes: Sequence[Outcome]) -> None:
    """Print one line per outcome. Rejects go to stderr."""
    for index, outcome in enumerate(outcomes):
        line = ": ".join(filter(None, (f"transaction {outcome.transaction}", outcome.status, outcome.explain())))
        prefix = f"[{index}] " if len(outcomes) > 1 else ""
        print(prefix + printable(line), file=sys.stdout if outcome.status == "ok" else sys.stderr)


def hide_unused_collateral(items: Iterable[Mapping[str, object] | msgspec.Struct]) -> list[dict[str, object]]:
    """Return the rows of a table, without the column `collateral` if it has only zeros."""
    rows = [asdict(item) if isinstance(item, msgspec.Struct) else dict(item) for item in items]
    if any(Decimal(str(row["collateral"])) for row in rows):
        return rows
    return [{name: value for name, value in row.items() if name != "collateral"} for row in rows]


def print_balances(balances: Balances) -> None:
    """Print one row per asset. The column `collateral` appears only if the account has any."""
    rows = ({"asset": asset, **asdict(balance)} for asset, balance in balances.balances.items())
    rows = ({name: value for name, value in row.items() if name != "net_deposits"} for row in rows)
    print_rows(hide_unused_collateral(rows), empty="all balances are zero")
    if balances.frozen:
        print("the account is frozen")
    if balances.overdrawn:
        amounts = ", ".join(f"{amount} {asset}" for asset, amount in balances.overdrawn.items())
        print(f"the account is overdrawn by {amounts}; until that is paid, it can neither trade nor take funds out")


def print_overdrawn(page: Page[OverdrawnAccount]) -> None:
    """Print one row per account and asset."""
    rows = (
        {"account": item.account, "asset": asset, "overdrawn_by": amount, "since": item.since}
        for item in page.items
        for asset, amount in item.overdrawn.items()
    )
    print_rows(rows, empty="no member is overdrawn")


def print_transaction(transaction: Transaction) -> None:
    """Print the fields of a transaction, and then its lists."""
    fields = {name: value for name, value in asdict(transaction).items() if not isinstance(value, list) and value}
    fields.pop("shared_reference", None)  # that is true of every reference of the command line
    _print_fields([*fields.items(), *(("effect", effect) for effect in transaction.effects)])
    entries = [_to_row(entry) | {"": "fee" if entry.fee else ""} for entry in transaction.entries]
    for rows in (entries, transaction.functions, transaction.alerts):
        if rows:
            print()
            print_rows(rows)


def print_transactions(transactions: Sequence[Transaction]) -> None:
    """Print transactions with an empty line between them."""
    for index, transaction in enumerate(transactions):
        if index:
            print()
        print_transaction(transaction)


def print_history(account: str, page: Page[Transaction]) -> None:
    """Print one row per entry of the account, newest first."""
    has_memos = any(item.memo for item in page.items)
    print_rows(
        {"id": item.id, "time": item.time, "operation": "fee" if entry.fee else item.operation["type"]}
        | {name: value for name, value in _to_row(entry).items() if name != "account"}
        | ({"memo": item.memo or ""} if has_memos else {})
        for item in page.items
        for entry in reversed(item.entries)
        if entry.account == account
    )


def print_alerts(page: Page[Transaction]) -> None:
    """Print one row per alert."""
    print_rows({"id": item.id, "time": item.time, **asdict(alert)} for item in page.items for alert in item.alerts)


def print_status(status: Status) -> None:
    """Print the indexes and the alert counts."""
    _print_fields(list(asdict(status).items()))


def _to_row(entry: Entry) -> dict[str, object]:
    return {name: value for name, value in asdict(entry).items() if name != "fee"}


def _print_fields(fields: Sequence[tuple[str, object]]) -> None:
    width = max(len(name) for name, _ in fields)
    for name, value in fields:
        print(f"{name:{width}}  {_format_value(value)}")


def _format_value(value: object) -> str:
    if isinstance(value, dict):
        return " ".join(item if key == "type" else f"{key}={_format_value(item)}" for key, item in value.items())
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_format_value, value))}]"
    if isinstance(value, datetime):
        return value.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return "-" if value is None else printable(str(value))
