"""Random histories, shuffled and duplicated, against a model that uses fractions and matches no IDs."""

import random
from collections import defaultdict
from decimal import Decimal
from fractions import Fraction

import pytest

from ordinal.dropcopy.booking import positions
from tests.ordinal.dropcopy.booking.books import Books, bust, correct, fill
from tests.ordinal.dropcopy.rig import NOW
from tests.soak import soak_after

TERMS = [{"symbol": symbol, "multiplier": "2.5", "fee_rate": "0.0003"} for symbol in ("ALFA", "BETA")]


def generate_history(rng, shared):
    """Return the reports, and each position's final (quantity, price) pairs in execution order."""
    frames, trades = [], defaultdict(list)

    def draw():
        return Decimal(rng.randint(1, 9)) / 2, Decimal(rng.randint(-50, 300)) / 100

    for number in range(80):
        week, index = divmod(number, 40)
        time, symbol, original = f"202601{5 + 7 * week:02}-12:00:{index // 6:02}", rng.choice(TERMS)["symbol"], draw()
        for sign in rng.choice([(1,), (-1,), (1, -1)]):
            exec_id = str(index) if shared else f"sym-1-{number}-{1 - sign}"
            account, (quantity, price) = rng.choice("ab"), original
            order = f"37=O{number}|527=T{number}|55={symbol}|54={1 if sign > 0 else rng.choice('256')}"
            frames.append(fill(exec_id, quantity, price, f"{order}|1={account}", time))
            while rng.random() < 0.3:
                reference, exec_id = exec_id, f"C{rng.getrandbits(48)}"
                moved, (quantity, price) = rng.choice(["", "a", "b"]), draw()
                account = moved or account
                frames.append(correct(exec_id, reference, quantity, price, f"{order}|1={moved}", "20260113-00:00:00"))
            busts = rng.choice([0] * 8 + [1, 2])
            frames += [bust(f"B{rng.getrandbits(48)}", exec_id, order, "20260120-00:00:00") for _ in range(busts)]
            if not busts:
                trades[account, symbol].append((sign * Fraction(quantity), Fraction(price)))
    return frames, trades


def evaluate(trades):
    held = average = realized = fees = Fraction(0)
    for quantity, price in trades:
        fees += abs(quantity * price) * Fraction(3, 10_000)
        step = Fraction(1 if quantity > 0 else -1, 2)
        for _ in range(int(quantity / step)):
            if held * step < 0:
                realized += (average - price) * step
            else:
                average = (average * held + price * step) / (held + step)
            held += step
    return held, average if held else 0, realized * Fraction(5, 2), fees * Fraction(5, 2)


@pytest.mark.long
@pytest.mark.parametrize("seed", soak_after(2, range(100)))
def test_books_equal_the_model_in_any_order_of_arrival(database, seed, monkeypatch):
    monkeypatch.setattr(positions, "CHECKPOINT_FILLS", 3)
    monkeypatch.setattr(positions, "_READ_ROWS", 7)
    rng, shared = random.Random(seed), seed % 2
    books = Books(database, "shared-exec-ids" if shared else "ordinal", TERMS)
    frames, trades = generate_history(rng, shared)
    disorder = 10 if seed % 4 in (0, 3) else 1000
    copies = [(n + rng.random() * disorder, frame) for n, frame in enumerate(frames) for _ in range(rng.randint(1, 2))]
    frames = [frame for _, frame in sorted(copies)]
    while frames:
        size = rng.randint(1, 60)
        books.book(*frames[:size], now=NOW + rng.choice([0, 10**12]))
        del frames[:size]
    assert books.pending() is None

    closing = []
    for line, key in zip(books.positions(), sorted(trades), strict=True):
        account, symbol, *amounts = line.split()
        errors = [abs(Fraction(text) - exact) for text, exact in zip(amounts, evaluate(trades[key]), strict=True)]
        assert (account, symbol, errors[0], errors[3]) == (*key, 0, 0)
        assert max(errors) < Fraction(1, 10**16)
        if held := Decimal(amounts[0]):
            closing.append(fill(account + symbol, -held, 0, f"1={account}|55={symbol}", "20260121-00:00:00"))
    cash = [-sum(quantity * price for quantity, price in trades[key]) * Fraction(5, 2) for key in sorted(trades)]
    assert [Fraction(line.split()[4]) for line in books.book(*closing)] == cash
