"""A search for the field's usual term finds the page that explains the feature, or says that Ordinal lacks it."""

import re

import pytest

from tests.tidy.sources import ROOT

TERMS_BY_PAGE = {
    "README.md": (
        "backpressure, cancel on disconnect, cancel/replace, central limit order book, circuit breaker, drop copy, "
        "fat finger, gap fill, high availability, kill switch, matching engine, pre-trade risk, write-ahead log"
    ),
    "SECURITY.md": "brute force, DDoS, denial of service, encryption at rest, threat model",
    "docs/bots/http-api.md": "candlestick, historical data, OHLC, REST, time and sales, WebSocket",
    "docs/bots/member-api.md": "amend, API key, dead man's switch, idempotent",
    "docs/bots/order-flow.md": "backtest, paper trading",
    "docs/faq.md": (
        "15c3-5, duplicate order, exposure, MiFID II, pre-trade risk, regulatory compliance, runaway algorithm"
    ),
    "docs/internals/architecture.md": "event sourcing, fencing token, state machine replication",
    "docs/limitations.md": (
        "all-or-none, AML, block trade, blue-green, bracket order, CAT, CCP, corporate action, dark pool, dividend, "
        "FAST, FIXML, four-eyes, GDPR, give-up, Helm, ITCH, Kafka, KYC, layering, LDAP, level 3, leverage, "
        "limit up/limit down, LULD, maker-checker, margin, market by order, market maker protection, "
        "market-wide circuit breaker, mass quote, MFA, midpoint, multi-leg, multi-region, multicast, netting, OCO, "
        "OIDC, OpenTelemetry, OUCH, pegged, perpetual, pro-rata, reduce-only, regulatory reporting, RFQ, SBE, "
        "speed bump, spoofing, SSO, stock split, sub-account, SWIFT, T+1, tick table, trailing stop, webhook"
    ),
    "docs/reference/fix.md": (
        "backpressure, cancel on disconnect, cancel/replace, COD, gap fill, mass cancel, message recovery, PossDup, "
        "rate limit, resend request, rules of engagement, sequence gap, sequence reset, slow consumer, stunnel, "
        "throttling"
    ),
    "docs/reference/market-data.md": "BBO, conflation, level 1, level 2, market by price, market depth, top of book",
    "docs/reference/rules.md": (
        "amend, call auction, cancel/replace, circuit breaker, CLOB, fat finger, FIFO, fill or kill, iceberg, "
        "immediate or cancel, kill switch, maker-only, maximum order size, maximum order value, order chaining, "
        "position limit, post-only, price collar, queue position, reserve order, self-match prevention, "
        "self-trade prevention, slippage, SMP, stop loss, STP, volatility interruption, wash trade"
    ),
    "docs/teaching/valuation.md": "mark-to-market, P&L, profit and loss",
    "docs/testing/certification.md": "conformance test",
    "docs/testing/sandbox.md": "exchange simulator, mock, UAT",
    "docs/testing/test-exchange.md": "fault injection",
    "docs/venue/auditing.md": "audit trail, tamper-evident",
    "docs/venue/backup.md": "disaster recovery, incremental backup, off-site, recovery point, recovery time, RPO, RTO",
    "docs/venue/capacity.md": "backpressure, capacity planning, load shedding, overload, sizing",
    "docs/venue/clock.md": "clock synchronization, NTP, PTP",
    "docs/venue/cluster.md": (
        "availability zone, failover, HA, high availability, horizontal scaling, leader election, network partition, "
        "quorum, Raft, shard, single point of failure, split brain"
    ),
    "docs/venue/consumers.md": "back office, exactly once",
    "docs/venue/credit.md": "buying power, credit limit, liquidation, pre-trade risk, prefund, short selling",
    "docs/venue/export.md": "end-of-day, order-to-trade ratio, OTR, trade surveillance, wash trade",
    "docs/venue/fees.md": "commission, fee tier, maker-taker, rebate",
    "docs/venue/internet-access.md": "allowlist, certificate rotation, mTLS, mutual TLS, SSL, whitelist",
    "docs/venue/layouts.md": "active-active, hot standby",
    "docs/venue/ledger.md": "double entry, exactly once, idempotency key, journal entry, post-trade, T+0, two-phase",
    "docs/venue/markets.md": (
        "24/7, circuit breaker, EOD, erroneous trade, market hours, trade break, trade bust, trading calendar, "
        "trading halt"
    ),
    "docs/venue/members.md": "onboard, session schedule",
    "docs/venue/monitoring.md": "health check, liveness, observability, p99, readiness, runbook, SLO, tail latency",
    "docs/venue/operator-api.md": "API key, least privilege, RBAC, role-based access control",
    "docs/venue/reference-data.md": "reference data, static data",
    "docs/venue/rolling-upgrade.md": "maintenance window, rolling upgrade, zero downtime",
    "docs/venue/running.md": "graceful shutdown, structured log, watchdog",
    "docs/venue/storage.md": "data corruption, retention, WAL, write-ahead log",
    "docs/venue/upgrade.md": "rollback",
}
"""What a FIX engineer, a risk officer, a market maker, a back-office engineer or an SRE searches for."""


def contains(text: str, term: str) -> bool:
    """Return whether a word of the text begins with the term. Only an abbreviation must have the same case."""
    pattern = r"[ -]".join(re.escape(word) for word in re.split(r"[ -]", term))
    return re.search(rf"\b{pattern}", text, re.NOFLAG if term.isupper() else re.IGNORECASE) is not None


@pytest.mark.parametrize("page", TERMS_BY_PAGE)
def test_a_page_has_the_terms_that_its_readers_search_for(page: str) -> None:
    text = re.sub(r"\]\([^)]*\)", "]", (ROOT / page).read_text())  # a reader does not see the target of a link
    assert [term for term in TERMS_BY_PAGE[page].split(", ") if not contains(text, term)] == []
