"""A matcher with a credit-checked participant, whose tape is read as short texts."""

from typing import Any

from exchange.records.amounts import to_exact
from exchange.records.trading.credit import BudgetRequested
from exchange.records.trading.order_entry import OrderOptions
from exchange.records.trading.phases import TradingPhase
from tests.exchange.matching.auction_venue import describe
from tests.kit.records import new_order, phase_set
from tests.kit.symbol_partition import DAY, SCALES, CreditPartition

ORDERS = "orders/DUNE/DUNE-1"


def texts(records: list[Any]) -> list[str]:
    return [*map(describe, records)]


class CreditMarket(CreditPartition):
    """Orders with upper-case names are DUNE's, and the others ACME's."""

    def enter(
        self, name: str, side: int, quantity: int, price: int | None, time_in_force: int = DAY, **terms: Any
    ) -> list[str]:
        order_type = (2 if price else 1) + (2 if "stop_price" in terms else 0)
        options = OrderOptions(**terms) if terms else None
        order = new_order(
            name,
            side,
            quantity=quantity,
            price=price,
            order_type=order_type,
            time_in_force=time_in_force,
            options=options,
            msg_seq_num=self.next_position,
        )
        return texts(self.put(ORDERS if name.isupper() else "orders/ACME/ACME-1", order))

    def set_phase(self, name: str) -> list[str]:
        return texts(self.put("operator", phase_set(TradingPhase[name])))

    def requests(self) -> list[tuple[str, int | None]]:
        """Return the asset and the minor units of each request for funds that the last record has caused."""
        return [
            (report.asset, report.amount and int(report.amount) // to_exact(1, SCALES[report.asset]))
            for report in self.reports
            if isinstance(report, BudgetRequested)
        ]
