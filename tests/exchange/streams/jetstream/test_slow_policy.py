"""When a node finds its NATS server slow, or its link congested. In a timeline, each character is one round."""

import math
import random

import pytest

from exchange.streams.jetstream.slow_policy import Comparison, LinkPolicy, NetworkPolicy, find_majority_time

SECONDS = {".": 0.001, "n": 0.015, "f": 0.06, "F": 0.5, "x": math.inf}
"""A round trip that is usual, near enough, far, very far or overdue."""


def play(own: str, third: str = "", link: str = "", others_link: str = "") -> str:
    """Return the findings: `s` for slow, `C` for congested, and `?` for a link that is only being tested.

    `own` and `third` are the round trips from the second server. In a link's timeline, a transfer fails in a round `x`.
    """
    policy, findings = LinkPolicy(), ""
    timelines = ["." * 10 + timeline.ljust(len(own), ".") for timeline in (own, third, link, others_link)]
    for own_trip, third_trip, transfer, others_transfer in zip(*timelines, strict=True):
        policy.observe_round_trips(SECONDS[own_trip], [0.0, SECONDS[third_trip]])
        if policy.needs_transfers:
            policy.observe_transfers(transfer != "x", others_transfer != "x")
        signs = {"C": policy.is_congested, "s": policy.should_hand_over, "?": policy.needs_transfers}
        findings += next(filter(signs.get, signs), "-")
    return findings[10:]


def test_distant_server_is_slow_until_it_has_had_three_good_rounds() -> None:
    assert play("fffffffffffffff.ff....") == "---------???ssssssss--"


@pytest.mark.parametrize(
    ("own", "third"),
    [("n" * 40, ""), ("f" * 40, "f" * 40), ("f" * 40, "x" * 40), ("x" * 40, "x" * 40), ("fffffffff." * 4, "")],
    ids=["a little further", "all far apart", "the third is down", "cut off", "often busy"],
)
def test_nothing_is_found_if_no_other_leader_would_be_better(own: str, third: str) -> None:
    assert play(own, third) == "-" * 40


def test_a_few_good_rounds_do_not_hide_a_large_delay() -> None:
    assert play("FFFFFFFF.." * 2) == "----???" + "s" * 13


def test_equally_busy_servers_are_never_slow_in_a_day() -> None:
    rng, times = random.Random(0), Comparison()
    for _ in range(86_400):
        own_s, third_s = rng.expovariate(10), rng.expovariate(10)
        times.observe(own_s, [0.0, third_s])
        assert not times.is_slow


def test_narrow_link_costs_the_leadership_at_once_and_is_congested_until_transfers_pass() -> None:
    assert play("xxxxxxxxxxxx", link="xxxxx..xx...") == "ssCCCCCCCCCs"


def test_congestion_ends_when_the_server_answers_in_time() -> None:
    assert play("xxxx....", link="xxxxxxxx") == "ssCCCC--"


def test_silent_server_with_a_good_link_is_not_congested() -> None:
    assert "C" not in play("x" * 40, link="x." * 20)


def test_leader_is_not_blamed_if_the_other_links_are_narrow_too_or_for_their_repair() -> None:
    assert play("x" * 20 + "....", link="x" * 20, others_link="x" * 20) == "?" * 22 + "--"


@pytest.mark.parametrize(
    ("others_s", "expected"), [([], math.inf), ([1], math.inf), ([2, 1], 2), ([4, 3, 2, 1], 3), ([5, 4, 3, 2, 1], 4)]
)
def test_majority_is_that_of_all_servers(others_s: list[float], expected: float) -> None:
    assert find_majority_time(others_s) == expected


def play_network(first: str, second: str, is_only_delayed: bool = False) -> str:
    """Return the findings about a node with two links: `s` for slow, `C` for congested and `J` for jammed.

    In a link's timeline, the server is overdue in a round `o`, a transfer fails in a round `t`, and both in `x`.
    """
    links = LinkPolicy(), LinkPolicy()
    policy, findings = NetworkPolicy(links), ""
    for states in zip(first, second, strict=True):
        for link, state in zip(links, states, strict=True):
            link.observe_round_trips(math.inf if state in "ox" else 0.001, [0.0, 0.001])
        for link, state in zip(links, states, strict=True):
            if policy.needs_transfers:
                link.observe_transfers(state not in "tx", have_others_passed=True)
        policy.observe_round(is_only_delayed)
        signs = {"C": policy.is_congested, "J": policy.is_jammed, "s": policy.should_hand_over}
        findings += next(filter(signs.get, signs), "-")
    return findings


def test_one_bad_link_costs_only_the_leadership() -> None:
    assert play_network("x" * 20, "." * 20, is_only_delayed=True) == "s" * 20


def test_follower_is_congested_if_its_idle_link_is_narrow_too_until_either_is_repaired() -> None:
    assert play_network("xxxxxxxx", "tttt....") == "ssCCCCss"


def test_routes_are_jammed_only_if_the_server_itself_works() -> None:
    assert play_network("o" * 7, "o" * 7, is_only_delayed=True) == "-----JJ"
    assert play_network("o" * 7, "o" * 7) == "-------"
