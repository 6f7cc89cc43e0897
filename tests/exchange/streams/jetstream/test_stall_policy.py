"""When a node suspends and resumes its NATS server. In a timeline, each character is one round."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from exchange.streams.jetstream.stall_policy import StallPolicy, is_dispensable

SERVERS = ("n1", "n2", "n3")


def play(**disks: str) -> dict[str, str]:
    """Return each node's timeline, in which `S` is a round with its server suspended.

    In a disk's timeline, a sync has returned by the end of a round `.`, and is pending in a round `w`. In a round `x`,
    the server is down or catching up, and in a round `c` its link is congested.
    A disk without a timeline is prompt. All start after some prompt rounds.
    """
    rounds = max(map(len, disks.values()))
    timelines = {name: "..." + disks.get(name, "").ljust(rounds, ".") for name in SERVERS}
    policies, played = {name: StallPolicy() for name in SERVERS}, dict.fromkeys(SERVERS, "")
    for index in range(rounds + 3):
        # Answers are one round old, so that no node knows what another is deciding.
        sound = [name for name in SERVERS if policies[name].is_sound and timelines[name][index] != "x"]
        for name, policy in policies.items():
            policy.observe(timelines[name][index] != "w", is_congested=timelines[name][index] == "c")
            if policy.needs_decision:
                policy.decide(is_dispensable(name, [SERVERS], sound))
            played[name] += "S" if policy.suspends else "-"
    return {name: timeline[3:] for name, timeline in played.items() if "S" in timeline}


def test_server_is_suspended_in_the_fourth_round_and_resumed_after_ten_prompt_syncs() -> None:
    assert play(n1="wwwwww.............") == {"n1": "---SSSSSSSSSSSSS---"}


def test_slow_disk_suspends_nothing() -> None:
    assert play(n1="www." * 50) == {}


def test_very_slow_disk_stays_suspended() -> None:
    assert play(n1="wwww....." * 20) == {"n1": "---" + "S" * 177}


def test_hold_doubles_while_stalls_recur_up_to_a_limit_and_is_then_forgotten() -> None:
    timeline = play(n1=("wwww" + "." * 400) * 7 + "." * 300 + "wwww" + "." * 20)["n1"]
    assert [len(run) - 1 for run in timeline.replace("-", " ").split()] == [10, 20, 40, 80, 160, 320, 320, 10]


@pytest.mark.parametrize(
    "others",
    [{"n2": "x" * 30}, {"n2": "w" * 30}, {"n2": ".." + "w" * 28}, {"n2": "w" * 30, "n3": "w" * 30}, {"n3": "w." * 15}],
    ids=["down", "stalled too", "stalled just after", "all stalled", "slow"],
)
def test_server_that_the_quorum_needs_is_not_suspended(others: dict[str, str]) -> None:
    assert play(n1="w" * 30, **others) == {}


def test_server_is_suspended_once_the_other_has_caught_up() -> None:
    assert play(n1="wwwwwwwwww", n2="xxxxxxx...") == {"n1": "-------SSS"}


def test_suspended_server_is_resumed_if_another_is_lost_but_not_for_an_election() -> None:
    assert play(n1="w" * 20, n2="....." + "x" * 9) == {"n1": "---" + "S" * 17}
    assert play(n1="w" * 20, n2="....." + "x" * 15) == {"n1": "---SSSSSSSSSSS------"}


def test_server_stays_suspended_for_as_long_as_its_link_is_congested() -> None:
    assert play(n1="c" * 1000 + "." * 12) == {"n1": "S" * 1009 + "---"}


def test_hold_of_a_network_that_fails_at_each_trial_keeps_doubling() -> None:
    holds = [10 * 2**trial for trial in range(9)]
    timeline = play(n1="".join("c" + "." * (hold + 5) for hold in holds))["n1"]
    assert [len(run) for run in timeline.replace("-", " ").split()] == holds


def test_congested_server_runs_while_the_quorum_needs_it() -> None:
    assert play(n1="c" * 22, n2="....." + "x" * 15) == {"n1": "SSSSSSSSSSSSSS------SS"}


def test_node_that_reaches_no_other_server_changes_nothing() -> None:
    policy, seen = StallPolicy(), ""
    for has_quorum in [None, None, True, *[None] * 20]:
        policy.observe(True, is_congested=True)
        policy.decide(has_quorum)
        seen += "S" if policy.suspends else "-"
    assert seen == "--" + "S" * 21


_TIMELINES = st.lists(st.sampled_from([".", "....", "w", "wwwww"]), min_size=1, max_size=20).map("".join)


@given(_TIMELINES, _TIMELINES, _TIMELINES)
def test_two_servers_are_never_suspended_together(n1: str, n2: str, n3: str) -> None:
    assert all(states.count("S") <= 1 for states in zip(*play(n1=n1, n2=n2, n3=n3).values(), strict=True))


def test_disk_counts_as_stalled_until_it_is_sound() -> None:
    policy, seen = StallPolicy(), ""
    for state in "wwww.w.....":
        policy.observe(state == ".")
        seen += "!" if policy.is_stalled else "-"
    assert seen == "---!!!!!!--"


def test_every_log_of_the_server_must_keep_its_quorum() -> None:
    assert is_dispensable("a", ["abc", "bde"], sound="bc")
    assert is_dispensable("a", ["abcde"], sound="bcd")
    assert not is_dispensable("a", ["abc", "abd"], sound="abc")
    assert not is_dispensable("a", ["a"], sound="bc")
    assert not is_dispensable("a", ["abc", ""], sound="bc")
    assert not is_dispensable("a", [], sound="bc")
