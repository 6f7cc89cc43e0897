"""The console's HTML."""

from exchange.telemetry.status import RejectedLogon
from operations.monitoring.console_page import console_page
from operations.monitoring.health import HealthEvaluator
from tests.operations.monitoring.demo_status import ACME_SESSION, monitor_config, round_at


def test_console_fills_every_table_and_escapes_client_text() -> None:
    results = round_at(1.0)
    results["matcher-a"].status.decoders[0].position = 7
    gateway = results["gateway-1"].status
    gateway.sessions = [ACME_SESSION]
    gateway.rejected_logons = [RejectedLogon(time, "<script>", "a & b") for time in (1, 2)]
    page = console_page("<demo>", results, HealthEvaluator(monitor_config()).evaluate(results, 1.0))
    assert page.startswith("<!doctype html>")
    assert {line.strip() for line in page.splitlines()} >= {
        '<h1>&lt;demo&gt;: <span class="ok">ok</span></h1>',
        "<tr><td>sym-1</td><td>yes</td><td>yes</td><td>yes</td><td>0.0 s</td><td></td></tr>",
        "<tr><td>sym-1</td><td>1</td><td>sequenced 10, committed:1 10</td><td>3</td></tr>",
        "<tr><td>matcher</td><td>sym-1</td><td>a</td><td>7</td><td>3</td></tr>",
        "<tr><td>ACME-1</td><td>gateway-1</td><td>no</td><td>-</td><td>-</td></tr>",
        "<tr><td>2</td><td>&lt;script&gt;</td><td>a &amp; b</td></tr>",
    }
