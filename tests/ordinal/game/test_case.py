"""Reading a case, and what is drawn from it."""

from collections import Counter
from decimal import Decimal
from fractions import Fraction

import pytest
from msgspec.structs import replace

from ordinal.errors import UsageError
from ordinal.game.case import list_shipped_cases, load_case, parse_case
from ordinal.game.draws import Draws, estimate_result

CASE = """
title = "Jar"
rounds = 2
round_s = 60
cash = 1000

[[contract]]
symbol = "JAR"
name = "Jar"
description = "Pays the beans."
tick = 0.1
max_price = 100
max_position = 10
"""
NEWS = '[[news]]\nheadline = "It is {signal}"\n'
PLAYERS = [f"p{number}" for number in range(600)]


def test_shipped_cases_have_a_lesson_and_no_results() -> None:
    assert list_shipped_cases() == ["estimate", "yes-or-no"]
    for case in map(load_case, list_shipped_cases()):
        assert len(case.settings.lesson) > 300
        assert case.settings.seed is None and case.contracts[0].results == ()


@pytest.mark.parametrize(
    ("source", "error"),
    [
        (CASE + "results = [42]", "contract 1.results: has 1 prices; give one for each of the 2 rounds"),
        (
            CASE + "results = [1, 101]",
            "contract 1.results: 101 is not allowed; allowed: a multiple of 0.1, from 0 to 100; the keys step and",
        ),
        (
            CASE + "between = [80, 20]",
            "contract 1.between: 20 is not allowed; allowed: a multiple of 0.1, from 80 to 100",
        ),
        (
            CASE + "between = [nan, 20]",
            "contract 1.between: NaN is not allowed; allowed: a multiple of 0.1, from 0 to 100",
        ),
        (
            CASE.replace("0.1", "0.001"),
            "contract 1.tick: 0.001 is not allowed; allowed: a multiple of 0.01, from 0.01 to",
        ),
        (CASE.replace("0.1", "0"), "contract 1.tick: 0 is not allowed"),
        (CASE + "outcomes = { YES = 100 }", "contract 1.outcomes: too few different prices"),
        (CASE + "outcomes = { A = 9, B = 0 }\nresults = [9, 5]", "contract 1.results: 5 is not allowed"),
        (
            CASE + "outcomes = { A = 9, B = 0 }\n" + NEWS + "error = 1",
            "news 1.error: not allowed, because JAR has outc",
        ),
        (CASE + NEWS, "news 1.error: missing; {signal} needs error, or accuracy if the contract has outcomes"),
        (CASE + NEWS + "accuracy = 60", "news 1.accuracy: not allowed, because JAR has no outcomes; use error"),
        (
            CASE + NEWS + "error = 5\nat_s = 60",
            "news 1.at_s: 60 is not allowed; allowed: less than round_s, which is 60",
        ),
        (CASE + NEWS + "error = 5\nround = 3", "news 1.round: 3 is not allowed; allowed: 1 to 2"),
        (CASE + '[[news]]\nheadline = "x"\nerror = 5', "news 1.headline: does not show the signal"),
        (
            CASE + '[[bot]]\nkind = "maker"\nspread = 1\ncontract = "X"',
            'bot 1.contract: "X" is not allowed; allowed: JAR',
        ),
        (CASE + '[[news]]\nheadline = " "', 'news 1.headline: " " is not allowed'),
        (CASE + NEWS.replace("{signal}", 6 * "{signal}") + "error = 5", "news 1.headline: has {signal} too often"),
        (CASE + "[news]\n", "news: not a list of tables; start each with the line [[news]]"),
        (CASE + "colour = 1", "contract 1.colour: no such key"),
        ("seed = 42\n" + CASE, "seed: 42 is not allowed; allowed: 16 or more characters in quotes"),
        (CASE.partition("[[")[0], "contract: missing; add a [[contract]] table"),
        ("title = ", "not valid TOML"),
    ],
)
def test_invalid_case_names_the_key(source: str, error: str) -> None:
    with pytest.raises(UsageError) as raised:
        parse_case(source, "jar.toml")
    assert raised.value.lines[0].startswith(f"jar.toml: {error}")


def test_seed_repeats_the_results_in_another_directory_but_not_in_another_game() -> None:
    case = parse_case('seed = "a long secret seed"\n' + CASE)

    def draw(secret: str, game: int) -> list[str]:
        return [str(Draws(case, secret, game, number).draw_result(case.contracts[0])) for number in (1, 2)]

    assert draw("one", 1) == draw("another", 1) == ["37.7", "53.6"]
    assert draw("one", 2) != ["37.7", "53.6"]


def test_results_and_estimates_cover_their_ranges() -> None:
    case = load_case("estimate")
    results = {Draws(case, "secret", game, 1).draw_result(case.contracts[0]) for game in range(1_000)}
    assert results == set(range(20, 81))
    draws = Draws(case, "secret", 1, 1)
    errors = {Decimal(draws.draw_signal(0, player)) - draws.draw_result(case.contracts[0]) for player in PLAYERS}
    assert errors == set(range(-20, 21))


def test_tips_are_as_accurate_as_they_say_and_reach_their_share() -> None:
    case = load_case("yes-or-no")
    draws = Draws(case, "secret", 1, 1)
    truth = "YES" if draws.draw_result(case.contracts[0]) else "NO"
    assert 370 < Counter(draws.draw_signal(0, player) for player in PLAYERS)[truth] < 435
    assert [len(draws.draw_recipients(1, PLAYERS[:count])) for count in (0, 1, 4, 5, 600)] == [0, 1, 1, 2, 150]
    assert draws.list_public_signals(case.contracts[0], [0, 1]) == []


def test_expected_result_follows_the_public_signals() -> None:
    estimate, binary = load_case("estimate"), load_case("yes-or-no")
    jar, merger = estimate.contracts[0], binary.contracts[0]
    assert estimate_result(jar, []) == (20, 50, 80)
    assert estimate_result(jar, [(estimate.news[1], "85")]) == (73, Fraction(73 + 80, 2), 80)
    assert estimate_result(jar, [(estimate.news[1], "40"), (estimate.news[2], "50")]) == (45, Fraction(97, 2), 52)
    assert estimate_result(merger, [(binary.news[2], "NO")]) == (0, 30, 100)
    assert estimate_result(merger, [(binary.news[2], "NO"), (binary.news[2], "YES")]) == (0, 50, 100)
    assert estimate_result(merger, [(replace(binary.news[2], accuracy=100), "NO")]) == (0, 0, 0)
