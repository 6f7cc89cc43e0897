"""The views through which members read the books (docs/drop-copy/reading.md).

Members' queries depend on them, so a view may gain columns at its end, but never lose or change one. Change one with
CREATE OR REPLACE on PostgreSQL, which keeps its grants and the members' views of it.
"""

from typing import NamedTuple

from sqlalchemy import Connection


class _Dialect(NamedTuple):
    """SQL that differs between the databases. `{0}` stands for a column."""

    number: str
    time: str
    split_fees: str
    """A table `part`, whose column `value` has each term of the fees, such as `2.5 USD`."""
    amount: str
    currency: str
    average_price: str


_DIALECTS = {
    "postgresql": _Dialect(
        number="CAST({0} AS numeric)",
        time="timestamptz 'epoch' + {0} / 1000 * interval '1 microsecond'",
        split_fees="unnest(string_to_array({0}, ' + ')) AS part (value)",
        amount="CAST(split_part({0}, ' ', 1) AS numeric)",
        currency="split_part({0}, ' ', 2)",
        # A quotient has at least as many decimals as its dividend.
        average_price="trim_scale(round(round(cost, 80) / nullif(quantity * multiplier, 0), 18))",
    ),
    "sqlite": _Dialect(
        number="CAST({0} AS REAL)",  # never an integer, whose division would truncate
        time="datetime({0} / 1000000000, 'unixepoch') || printf('.%06d', {0} / 1000 % 1000000)",
        split_fees="""json_each('[' || replace(json_quote({0}), ' + ', '","') || ']') AS part""",
        amount="CAST({0} AS REAL)",
        currency="substr({0}, instr({0} || ' ', ' ') + 1)",
        average_price="CAST(cost AS REAL) / (CAST(quantity AS REAL) * CAST(multiplier AS REAL))",
    ),
}

# Each standing fill, with its own time and IDs and the values of its latest correction.
_STANDING = """(
    SELECT f.id, f.trade_date, f.transact_time, f.exec_id, f.symbol, f.side, f.liquidity, f.multiplier, f.order_id,
        f.client_order_id, f.trade_id, f.pairing, f.generation,
        coalesce(c.client, f.client) AS client, coalesce(c.trader, f.trader) AS trader,
        coalesce(c.account, f.account) AS account, coalesce(c.quantity, f.quantity) AS quantity,
        coalesce(c.price, f.price) AS price, coalesce(c.fee, f.fee) AS fee,
        c.exec_id AS corrected_by, c.transact_time AS corrected_at
    FROM fill_journal f
    LEFT JOIN fill_journal c ON c.fill_id = f.id AND c.action = 'correction' AND c.status = 'booked'
    WHERE f.action = 'fill' AND (f.status = 'booked' OR c.id IS NOT NULL)
)"""


# Each row of the change feed, with the columns of _STANDING for the version of the fill that it names.
_CHANGED = """(
    SELECT x.position, x.change, x.booked_at, b.exec_id AS busted_by, b.transact_time AS busted_at,
        CASE WHEN b.id IS NULL THEN v.log_position ELSE b.log_position END AS log_position,
        f.id, coalesce(f.trade_date, s.trade_date) AS trade_date,
        coalesce(f.transact_time, s.transact_time) AS transact_time, coalesce(f.exec_id, s.exec_id) AS exec_id,
        v.symbol, f.side, f.liquidity, f.multiplier, f.order_id, f.client_order_id, f.trade_id,
        coalesce(v.client, f.client) AS client, coalesce(v.trader, f.trader) AS trader,
        nullif(v.account, '') AS account, CASE WHEN s.id IS NULL THEN v.quantity END AS quantity, v.price,
        CASE WHEN s.id IS NULL THEN v.fee END AS fee,
        CASE WHEN v.action = 'correction' THEN v.exec_id END AS corrected_by,
        CASE WHEN v.action = 'correction' THEN v.transact_time END AS corrected_at
    FROM change_feed x
    LEFT JOIN fill_journal v ON v.id = x.entry_id
    LEFT JOIN fill_journal f ON f.id = coalesce(v.fill_id, v.id) AND x.change <> 'settlement'
    LEFT JOIN fill_journal s ON s.id = x.entry_id AND x.change = 'settlement'
    LEFT JOIN fill_journal b ON b.id = x.bust_id
)"""


def _list_fill_columns(sql: _Dialect) -> str:
    quantity, has_several_fees = sql.number.format("quantity"), "replace(fee, ' + ', '') <> fee"
    return f"""
            trade_date, {sql.time.format("transact_time")} AS transact_time, exec_id, account, symbol, side,
            {quantity} AS quantity, CASE side WHEN 'buy' THEN {quantity} ELSE -{quantity} END AS signed_quantity,
            {sql.number.format("price")} AS price, {sql.number.format("multiplier")} AS multiplier,
            CASE WHEN {has_several_fees} THEN NULL ELSE {sql.amount.format("fee")} END AS fee,
            CASE WHEN {has_several_fees} THEN 'several' ELSE nullif({sql.currency.format("fee")}, '') END
                AS fee_currency,
            nullif(liquidity, '') AS liquidity, order_id, client_order_id AS cl_ord_id, trade_id, client, trader,
            corrected_by, {sql.time.format("corrected_at")} AS corrected_at"""


def _select_fills(sql: _Dialect) -> str:
    return f"SELECT {_list_fill_columns(sql)} FROM {_STANDING} fill"


def _select_changes(sql: _Dialect) -> str:
    return f"""
        SELECT position, change, {sql.time.format("booked_at")} AS booked_at, log_position, id AS fill_id, busted_by,
            {sql.time.format("busted_at")} AS busted_at, fill.fee AS fees, {_list_fill_columns(sql)}
        FROM {_CHANGED} fill"""


def _select_fees(sql: _Dialect) -> str:
    return f"""
        SELECT trade_date, {sql.time.format("transact_time")} AS transact_time, exec_id, account, symbol, side,
            {sql.amount.format("part.value")} AS fee, nullif({sql.currency.format("part.value")}, '') AS fee_currency
        FROM {_STANDING} fill CROSS JOIN {sql.split_fees.format("fill.fee")}
        WHERE fill.fee <> '0'"""


def _select_positions(sql: _Dialect) -> str:
    return f"""
        SELECT account, symbol, {sql.number.format("quantity")} AS quantity,
            coalesce({sql.average_price}, 0) AS average_price, {sql.number.format("realized_pnl")} AS realized_pnl
        FROM net_positions p
        WHERE fills > 0 AND NOT EXISTS (
            SELECT 1 FROM fill_journal j
            WHERE j.account = p.account AND j.symbol = p.symbol AND j.sort_key = p.sort_key AND j.action = 'placeholder'
        )"""


def _select_trades(sql: _Dialect) -> str:
    def select_halves(first: str, buy: str, sell: str) -> str:
        """Select the trade's own columns from the half `first`, which also has the indexed trade date."""
        halves = ", ".join(
            f"{half}.{column} AS {side}_{column.replace('client_order', 'cl_ord')}"
            for side, half in (("buy", buy), ("sell", sell))
            for column in ("account", "exec_id", "order_id", "client_order_id")
        )
        # Each half has its own correction, so they disagree until both have arrived.
        terms = ", ".join(
            f"CASE WHEN {buy}.{name} = {sell}.{name} THEN {sql.number.format(f'{first}.{name}')} END AS {name}"
            for name in ("quantity", "price")
        )
        return f"""
            SELECT {first}.trade_date, {sql.time.format(f"{first}.transact_time")} AS transact_time,
                coalesce({first}.trade_id, {first}.exec_id) AS trade_id, {first}.symbol, {terms}, {halves}"""

    paired = f"""{select_halves("b", "b", "s")} FROM {_STANDING} b JOIN {_STANDING} s
        ON s.symbol = b.symbol AND s.generation = b.generation
        WHERE b.side = 'buy' AND s.side = 'sell' AND b.pairing = 'paired' AND s.pairing = 'paired'"""
    lone = f"""FROM {_STANDING} f JOIN fill_journal p ON p.fill_id = f.id
        WHERE f.pairing = 'placeholder' AND p.action = 'placeholder'"""
    return " UNION ALL ".join(
        (
            f"{paired} AND s.trade_id = b.trade_id",
            f"{paired} AND s.exec_id = b.exec_id AND b.trade_id IS NULL",
            f"{select_halves('f', 'f', 'p')} {lone} AND f.side = 'buy'",
            f"{select_halves('f', 'p', 'f')} {lone} AND f.side = 'sell'",
        )
    )


VIEWS = {
    "dropcopy_fills": _select_fills,
    "dropcopy_fees": _select_fees,
    "dropcopy_positions": _select_positions,
    "dropcopy_trades": _select_trades,
    "dropcopy_changes": _select_changes,
}


def create_views(connection: Connection) -> None:
    """Create the views, after their tables."""
    for name, select in VIEWS.items():
        connection.exec_driver_sql(f"CREATE VIEW {name} AS {select(_DIALECTS[connection.dialect.name])}")
