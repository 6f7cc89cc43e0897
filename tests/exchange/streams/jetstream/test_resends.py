"""The waits between the sends of a read follow the recent reads."""

from exchange.streams.jetstream.resends import ResendPolicy


def test_late_reply_lengthens_the_waits_for_ten_seconds() -> None:
    policy = ResendPolicy()
    policy.on_reply(100, 100, 100.375)
    policy.on_reply(101, 101, 101.001)
    assert policy.plan_waits(3, 12, 110) == [0.75] * 4 + [0.25] * 8
    assert policy.plan_waits(3, 12, 111) == [0.25] * 12


def test_read_is_still_repeated_after_a_very_late_reply() -> None:
    policy = ResendPolicy()
    policy.on_reply(100, 100, 130)
    assert (policy.plan_waits(3, 12, 131), policy.plan_waits(3, 1, 131)) == ([1, 1, 1] + [0.25] * 9, [3])


def test_lost_read_shortens_the_waits_only_as_far_as_replies_are_quick() -> None:
    policy = ResendPolicy()
    policy.on_reply(100, 100.25, 100.251)
    assert policy.plan_waits(3, 12, 101)[:4] == [0.02, 0.02, 0.04, 0.25]
    policy.on_reply(101, 101, 101.0625)
    assert policy.plan_waits(3, 12, 102)[:4] == [0.125, 0.125, 0.125, 0.25]
    policy.on_reply(102, 102, 102.5)
    assert policy.plan_waits(3, 12, 103) == [1, 1, 1] + [0.25] * 9
