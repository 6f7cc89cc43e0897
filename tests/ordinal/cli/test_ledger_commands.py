"""`ordinal ledger` on a running and a stopped venue, and the tokens in the credentials file."""

import asyncio
import json
import shlex
from pathlib import Path

import pytest

from exchange.records.ledger.transactions import Status
from ordinal.cli import ledger_commands
from ordinal.cli.app import run_command
from ordinal.client.ledger import connect
from ordinal.config.loader import load_venue
from ordinal.errors import ConfigError
from ordinal.web.ledger_api.routes import ERROR_CODES, ROUTES
from tests.kit.configs import CONFIGS, DEMO, LEDGER
from tests.kit.running_venue import running_venue
from tests.tidy.sources import ROOT


class Commands:
    """Runs commands in this process, on a copy of config/ledger.toml."""

    def __init__(self, directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.data = directory / ("d" * 110)  # longer than a socket address
        self.config = directory / "ledger.toml"
        self.config.write_text(LEDGER.read_text())
        self.credentials = directory / "ledger.credentials.toml"
        self.credentials.write_text((CONFIGS / self.credentials.name).read_text())
        self._capsys = capsys

    def run(self, line: str, code: int = 0) -> str:
        """Check the exit code, and return stdout after a success or stderr after a failure."""
        data = [] if line.startswith("token") else ["--data", str(self.data), "--port-base", "9100"]
        returned = run_command(["ledger", str(self.config), *shlex.split(line), *data])
        self.out, self.err = self._capsys.readouterr()
        assert returned == code, self.out + self.err
        return self.err if code else self.out


@pytest.fixture
def ledger(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Commands:
    return Commands(tmp_path, capsys)


async def read_total(port: int, token: str) -> str:
    async with connect(f"http://127.0.0.1:{port}", token) as client:
        return (await client.get_balances("b")).balances["GBP"].total


@pytest.mark.long
def test_every_command(ledger: Commands, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pay = {"type": "transfer", "source": "a", "target": "b", "amount": "1", "asset": "GBP"}
    (tmp_path / "chain").write_text(json.dumps([pay, pay]))
    (tmp_path / "batch").write_text(json.dumps([{"operation": pay}, {"operation": pay | {"target": "nobody"}}]))
    with running_venue(ledger.data, ledger.config) as venue:
        for line in (
            *("asset GBP 2", "open a", "open b", "deposit a 1000 GBP --ref r", "deposit a 1000.00 GBP --ref r"),
            *("withdraw a 50 GBP", "hold h1 a b 123 GBP", "post h1 100 GBP", "hold h2 a b 5 GBP", "release h2"),
            *("hold h3 a b 7 GBP --timeout 3600", f"chain '{tmp_path}/chain'"),
            f"function register split {shlex.quote(str(CONFIGS))}/functions/split_payment.wat",
            "function call split --account a --account b --account @fees --asset GBP 10000 250",
            "function remove split",
            *("freeze b --ref court --memo 'order 17'", "unfreeze b"),
        ):
            assert ": ok" in ledger.run(line)
        number = json.loads(ledger.run("transfer a b 9 GBP --json --ref '\x1b[2J'"))["transaction"]
        assert ledger.run(f"reverse {number} --wait computed") == f"transaction {number + 1}: ok: provisional\n"
        for _ in range(2):
            assert ledger.run(f"batch '{tmp_path}/batch' --ref b", 1).startswith(
                f"[1] transaction {number + 3}: unknown"
            )
        assert "insufficient_funds" in ledger.run("withdraw a 740.01 GBP", 1)
        assert "reference_conflict" in ledger.run("deposit a 1 GBP --ref r", 1)
        assert "too many decimal places" in ledger.run("deposit a 0.001 GBP", 2)

        ledger.config.write_text(LEDGER.read_text() + "[limits]\nledger_timeout_ms = 300")  # only the command sees it
        with venue.paused("ledger"):
            reference = ledger.run("deposit b 1000 GBP", 3).partition("repeat the command with ")[2]
        ledger.config.write_text(LEDGER.read_text())
        ledger.run(f"deposit b 1000 GBP {reference}")

        assert asyncio.run(read_total(venue.port_base + 70, "demo")) == "1200.50"

        expected = {
            "balance a --json": '{"account": "a", "balances": {"GBP": {"total": "747.00", "held": "7.00", ',
            "balance @fees": "GBP     2.50  0.00      0.00       2.50         0.00\n",
            f"transaction {number}": f"reference    \\x1b[2J\nreversed_by  {number + 1}\n",
            "find court": "memo       order 17\n",
            "history b --limit 1": "deposit    GBP    1000.00  1200.50  0.00\n",
            "accounts": "account\n@external\n@fees\n@rounding\na\nb\n",
            "assets": "GBP        2\n",
            "holds a": "h3    a       b         7.00  GBP    2",
            "alerts": "none\n",
            "budgets a": "no budgets; a participant with credit_check gets them with its first orders\n",
            "function list": "split        2  -\n",
            "function state split --json": '{"items": [], "next": null}\n',
            "status": "overdraft=0",
            "statement a": "a,GBP,closing,,747.00,7.00",
        }
        for line, text in expected.items():
            assert text in ledger.run(line)
    for line, text in expected.items():
        assert text in ledger.run(line)
    assert len(json.loads(ledger.run("accounts --limit 2 --json"))["items"]) == 2
    assert ledger.err.startswith("the list continues after these 2; pass --all or, for the next page, add --cursor ")
    monkeypatch.setattr(ledger_commands, "LEDGER_PAGE_SIZE", 2)
    assert (ledger.run("accounts --all"), ledger.err) == (expected["accounts"], "")
    assert ledger.run("history b --all") == ledger.run("history b")
    assert ledger.run("balance nobody", 1) == "unknown_account: account 'nobody' does not exist\n"
    assert ledger.run("find nothing", 1) == "no committed transaction has the reference 'nothing'\n"
    assert ledger.run("open c", 3).startswith("no ledger service responds")


def test_errors_without_a_venue(ledger: Commands) -> None:
    assert "no ledger service responds" in ledger.run("deposit a -5 USD", 3)  # -5 is an amount, not an option
    assert "--data" in ledger.run("balance a", 3)
    assert "--data" in ledger.run("open a", 3)
    assert "--ref: empty" in ledger.run("open a --ref ''", 2)
    assert "JSON is malformed" in ledger.run(f"chain '{ledger.config}'", 2)
    assert "no such file" in ledger.run("function register f missing.wat", 2)
    ledger.config = DEMO
    assert "has no ledger" in ledger.run("balance a", 2)


def test_invalid_tokens_are_rejected(ledger: Commands) -> None:
    valid = f'[tokens.a]\nsha256 = "{"0" * 64}"\nrole = "viewer"\n'
    for text, expected in (
        (valid.replace(".a]", '."user:a"]'), "tokens.user:a.name: .* is not allowed"),
        (valid.replace("viewer", "treasury") + 'accounts = ["x"]', 'allowed: with "viewer"'),
        (valid + valid.replace(".a]", ".b]"), "tokens.b.sha256: the same as that of a"),
        (valid + "accounts = []", "tokens.a.accounts: "),
        (valid + 'account = ["x"]', "tokens.a.account: no such key"),
        (valid.replace('256 = "', '256 = "hunter2'), "tokens.a.sha256: not a hash"),
    ):
        ledger.credentials.write_text(text)
        with pytest.raises(ConfigError, match=expected) as raised:
            load_venue(ledger.config)
        assert "hunter2" not in str(raised.value)


def test_reference_lists_every_route_and_error() -> None:
    text = (ROOT / "docs" / "reference" / "ledger-api.md").read_text()
    names = [*(f"{route.method} {route.path}" for route in ROUTES), *ERROR_CODES]
    names += [status.name.lower() for status in Status]
    assert [name for name in names if f"`{name}`" not in text] == []
