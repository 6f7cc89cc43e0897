"""Decides what a node does when its own NATS server is stalled or slow, and would hold up the others. Sans-I/O.

The node can suspend its server, or make it hand over its leaderships. It measures the server from outside, over *links*
to the servers of two other nodes, its *neighbours*. The nodes also send each other health reports, called *bulletins*.

`GuardPolicy.step` takes one observation and returns the actions to perform, in order. The result of an action comes
back as the next observation, so the steps form chains. There are three kinds of chain. Each starts from its own timer,
so that a slow answer in one chain does not delay the others:

- **A round** (`RoundEnded`) runs once per second. It judges the measurements so far and starts the next ones. If the
  disk has stalled or the link is congested, it finds out whether the other servers form a quorum. It then suspends or
  resumes the server by the rules of `stall_policy.py`. It ends by sending a bulletin to the other nodes. The longest
  chain is `RoundEnded` -> `AskSoundness` -> `Suspend` -> `SendBulletin`.
- **A link test** (`LinkTestDue`) checks a link's bandwidth while the link is suspected of being congested.
- **A handover** (`HandOverDue`) moves the leaderships away from a server that `slow_policy.py` finds slow.

A node decides only about its own server. It knows the other servers from their round-trip times and their bulletins.
"""

import math
from collections.abc import Collection, Iterable, Mapping
from typing import assert_never

from exchange.runtime.times import MonotonicSeconds
from exchange.streams.jetstream import guard_events as events
from exchange.streams.jetstream.guard_events import Action, Bulletin, Observation
from exchange.streams.jetstream.log_info import LogInfo
from exchange.streams.jetstream.slow_policy import Comparison, LinkPolicy, NetworkPolicy
from exchange.streams.jetstream.stall_policy import ROUND_S, StallPolicy, is_dispensable
from exchange.telemetry.status import DiskStall, SlowCause, SlowServer, StallResponse

_BULLETIN_S = 10.0
"""The seconds for which another node's health report stays valid after it has arrived."""
_LAGGING_ROUNDS = 5
"""The number of consecutive checks, one per second, in which a follower must lag before it is reported as lagging.

One check is not enough, because under load every follower lags for a moment now and then.
"""
_HEARD_S = 4.0
"""The seconds without an answer through another server after which this node's server counts as unreachable.

The timeout tells two faults apart:
- A server whose connections to the other servers are jammed still answers, although late. It disturbs the cluster, so
  it is suspended.
- An unreachable server has failed, or is behind a network partition. It cannot delay the others, so it is not
  suspended.
"""
_PAUSE_S = 5.0
"""The seconds to wait before another leadership handover, or before retesting a network link that proved healthy."""


class _Peers:
    """What a node knows about the other nodes' NATS servers. `server` is the name of the node's own server."""

    def __init__(self, server: str, partitions: Iterable[str], links: Iterable[str]) -> None:
        self.groups: dict[str, set[str]] = {partition: set() for partition in partitions}
        """The servers that store each partition's log. A set is empty until its servers are known.

        The sets are remembered, because they are needed during a stall, when the leader may not answer.
        """
        self._server = server
        self._answering: dict[str, list[str]] = {link: [] for link in links}
        """The other servers that answered the latest round-trip measurement in time, fastest first.

        There is one list for each server through which this node measures. The key is that server's URL.
        """
        self._bulletins: dict[str, tuple[MonotonicSeconds, Bulletin]] = {}

    def observe_round_trips(self, link: str, others_s: Mapping[str, float]) -> None:
        in_time = (server for server, seconds in others_s.items() if math.isfinite(seconds))
        self._answering[link] = sorted(in_time, key=others_s.__getitem__)

    def observe_bulletin(self, bulletin: Bulletin, now: MonotonicSeconds) -> None:
        known = (it.sent_at for it in self.list_bulletins(now) if it.server == bulletin.server)
        if bulletin.sent_at > max(known, default=-math.inf) and bulletin.server in self.list_servers():
            self._bulletins[bulletin.server] = now, bulletin

    def list_bulletins(self, now: MonotonicSeconds) -> list[Bulletin]:
        return [bulletin for received_at, bulletin in self._bulletins.values() if received_at > now - _BULLETIN_S]

    def list_servers(self) -> list[str]:
        return sorted(set[str]().union(*self.groups.values()) - {self._server})

    def name_neighbour(self, link: str) -> str | None:
        return next(iter(self._answering[link]), None)

    def list_answering(self) -> set[str]:
        """Return the other servers that answered the latest round-trip measurement in time.

        The node measures through two servers. Use the measurement that got more answers.
        """
        return max((set(servers) for servers in self._answering.values()), key=len, default=set())

    def list_fit(self, now: MonotonicSeconds) -> set[str]:
        """Return the other NATS servers that are healthy enough to take over from this node's server.

        A server must have answered in time, its disk must not be stalled, and it must not lag behind a leader. Lag
        behind this node's server is excused, because this node's server is the likely cause.

        Only reports that have already arrived are used, because a slow link would delay a new request.
        """
        unfit = {it.server for it in self.list_bulletins(now) if it.is_stalled or it.lags_behind - {self._server}}
        return self.list_answering() - unfit

    def are_quorum(self, sound: Iterable[str]) -> bool:
        """Return whether the healthy servers in `sound` form a quorum for every log, without this node's server."""
        return is_dispensable(self._server, self.groups.values(), sound)


class GuardPolicy:
    """Decides when to suspend or resume this node's NATS server, and when to make it step down as leader.

    `server` is the server's name, and `directory` is where it stores its data. The node measures its server from
    outside, through other servers. `links` are their URLs.
    """

    def __init__(self, server: str, directory: str, partitions: Iterable[str], links: Collection[str]) -> None:
        self.stall: DiskStall | None = None
        """The current stall of the server's disk, or None.

        If the server was suspended because of the stall, this stays set until the server is resumed.
        """
        self.slowness: SlowServer | None = None
        self._server = server
        self._directory = directory
        self._peers = _Peers(server, partitions, links)
        self._suspension = StallPolicy()
        self._response: StallResponse | None = None
        """What the node is doing about its stalled disk or its network fault, or None if there is no such fault.

        If the server was suspended, this stays SUSPENDED after the fault has ended, until the server is resumed.
        """
        self._owes_resume = False
        """Whether this node has suspended its NATS server, and has yet to resume it.

        It stays set if an attempt to resume does not find the server's process. The attempt is then repeated every
        second.
        """
        self._syncs = Comparison()
        self._sync_s = 0.0
        self._links = {link: LinkPolicy() for link in links}
        self._network = NetworkPolicy(self._links.values())
        self._is_prompt_at_home = False
        self._lagging: set[str] = set()
        """The servers that were behind the leader of any log at the latest check."""
        self._lagging_rounds: dict[str, int] = {}
        """For each leader, the number of consecutive checks in which this node's server lagged behind it."""

    @property
    def is_sound(self) -> bool:
        """Whether this node's disk and server are healthy. If so, other nodes may count the server towards a quorum."""
        return self._suspension.is_sound

    def list_unknown_groups(self) -> list[str]:
        """Return the partitions for which this node does not know yet which servers store the log."""
        return [partition for partition, group in self._peers.groups.items() if not group]

    def list_slow_servers(self, now: MonotonicSeconds) -> list[SlowServer]:
        """Return the slow NATS servers. Each node judges its own server, and tells the other nodes."""
        reported = (bulletin.slowness for bulletin in self._peers.list_bulletins(now))
        return [slowness for slowness in (self.slowness, *reported) if slowness is not None]

    def step(self, observation: Observation, now: MonotonicSeconds) -> list[Action]:
        """Record an observation, and return what to do about it."""
        match observation:
            case events.Started():
                # Always resume the NATS server at start-up. An earlier run of this process may have suspended the
                # server, and been killed before it could resume it.
                return [events.Resume()]
            case events.Stopped():
                return [events.Resume()] if self._owes_resume else []
            case events.RoundEnded():
                self._judge_round(observation, now)
                measure = events.Measure([self._server, *self._peers.list_servers()])
                return [measure, *self._seek_quorum(observation, now)]
            case events.SoundnessAnswered(sound):
                return self._decide(self._peers.are_quorum(sound - self._lagging), now)
            case events.SuspensionTried(has_succeeded):
                self._owes_resume = self._owes_resume or has_succeeded
                failure = StallResponse.OUT_OF_REACH if self._has_fault else None
                return [self._conclude_round(StallResponse.SUSPENDED if has_succeeded else failure, now)]
            case events.Resumed():
                self._owes_resume = False
                return []
            case events.LinkTestDue(link):
                return self._plan_link_test(link)
            case events.LinkTested():
                return [self._judge_link_test(observation)]
            case events.HandOverDue():
                is_running = self._response is not StallResponse.SUSPENDED
                return [events.ListLeaderships()] if self._should_hand_over and is_running else []
            case events.LeadershipsListed(partitions):
                return [events.HandOver(self._choose_successors(partitions, now)), events.Pause(_PAUSE_S)]
            case _:
                self._record(observation, now)
                return []

    def _record(
        self,
        observation: events.GroupFound | Bulletin | events.HomeChecked | events.RoundTripsMeasured,
        now: MonotonicSeconds,
    ) -> None:
        match observation:
            case events.GroupFound(partition, servers):
                self._peers.groups[partition] = servers or {self._server}
            case Bulletin():
                self._peers.observe_bulletin(observation, now)
            case events.HomeChecked(is_prompt):
                self._is_prompt_at_home = is_prompt
            case events.RoundTripsMeasured(link, seconds):
                others_s = {server: time_s for server, time_s in seconds.items() if server != self._server}
                self._peers.observe_round_trips(link, others_s)
                self._links[link].observe_round_trips(seconds[self._server], others_s.values())
            case _:
                assert_never(observation)

    # --- a round: the check that runs once per second

    @property
    def _has_network_fault(self) -> bool:
        return self._network.is_congested or self._network.is_jammed

    @property
    def _has_fault(self) -> bool:
        return self._suspension.is_stalled or self._has_network_fault

    def _judge_round(self, ended: events.RoundEnded, now: MonotonicSeconds) -> None:
        self._observe_logs(ended.logs)

        self._network.observe_round(ended.heard_at > now - _HEARD_S and self._is_prompt_at_home)
        self._is_prompt_at_home = False

        self._sync_s = ROUND_S if ended.sync_s is None else ended.sync_s
        reported = {bulletin.server: bulletin.sync_s for bulletin in self._peers.list_bulletins(now)}
        self._syncs.observe(self._sync_s, [reported.get(server, math.inf) for server in self._peers.list_servers()])

        self._suspension.observe(ended.sync_s is not None, self._has_network_fault)

    def _observe_logs(self, logs: Mapping[str, LogInfo]) -> None:
        for partition, info in logs.items():
            self._peers.groups[partition] = info.list_servers()
        # Find the lagging followers, but ignore the reports of leaders that have no quorum. Such a leader may itself be
        # cut off, and then reports even healthy followers as lagging.
        working = [info for info in logs.values() if info.shows_quorum]
        self._lagging = {server for info in working for server in info.list_lagging()}
        leaders = {str(info.leader) for info in working if self._server in info.list_lagging()}
        self._lagging_rounds = {leader: self._lagging_rounds.get(leader, 0) + 1 for leader in leaders}

    def _seek_quorum(self, ended: events.RoundEnded, now: MonotonicSeconds) -> list[Action]:
        """Find out whether the other servers form a quorum for every log, and suspend or resume this node's server.

        The quorum is checked only while this node has a disk or network fault, or its server is suspended.
        """
        if not self._suspension.needs_decision:
            return self._apply_decision(now)
        if self._has_network_fault or self._suspension.blames_link:
            if self._peers.list_answering():
                return self._decide(self._peers.are_quorum(self._peers.list_fit(now)), now)
            if not ended.reaches_only_further_servers:
                return self._decide(None, now)
        # Ask each other node whether its own disk and server are healthy. Several disks can stall at once, and a server
        # with a stalled disk must not count towards the quorum.
        return [events.AskSoundness(self._peers.list_servers())]

    def _decide(self, has_quorum_without: bool | None, now: MonotonicSeconds) -> list[Action]:
        self._suspension.decide(has_quorum_without)
        return self._apply_decision(now)

    def _apply_decision(self, now: MonotonicSeconds) -> list[Action]:
        if self._suspension.suspends:
            return [events.Suspend()]  # suspend again every time, because the server may have been restarted
        send_bulletin = self._conclude_round(StallResponse.NEEDED if self._has_fault else None, now)
        return [events.Resume(), send_bulletin] if self._owes_resume else [send_bulletin]

    def _conclude_round(self, response: StallResponse | None, now: MonotonicSeconds) -> events.SendBulletin:
        self._response = response
        if response is None or self._suspension.blames_link:
            self.stall = None
        else:
            self.stall = DiskStall(self._server, self._directory, response)
        self.slowness = self._find_slowness()
        bulletin = Bulletin(
            server=self._server,
            sent_at=now,
            sync_s=self._sync_s,
            is_stalled=self._suspension.is_stalled,
            hands_over=self._should_hand_over,
            lags_behind={leader for leader, rounds in self._lagging_rounds.items() if rounds >= _LAGGING_ROUNDS},
            slowness=self.slowness,
        )
        return events.SendBulletin(bulletin, self._peers.list_servers())

    def _find_slowness(self) -> SlowServer | None:
        if self._network.is_congested:
            return SlowServer(self._server, SlowCause.CONGESTION, response=self._response)
        if self.stall is not None:
            return None
        if self._response is not None:
            return SlowServer(self._server, SlowCause.ROUTES, response=self._response)
        if self._syncs.is_slow:
            return self._describe(SlowCause.SYNC, self._syncs)
        for link in self._links.values():
            # Report slow round trips only if their time is finite. An infinite time means that the server does not
            # answer at all, which other health checks report.
            if link.has_slow_round_trips and math.isfinite(link.round_trips.own_s):
                return self._describe(SlowCause.ROUND_TRIP, link.round_trips)
        return None

    def _describe(self, cause: SlowCause, times: Comparison) -> SlowServer:
        return SlowServer(self._server, cause, round(1000 * times.own_s), math.ceil(1000 * times.majority_s))

    # --- a link test: checking the bandwidth to another node's server

    def _plan_link_test(self, link: str) -> list[Action]:
        if not self._network.needs_transfers:
            return []
        if self._suspension.suspends:
            # Test only this node's link, without a second test between two other nodes. That second test serves to
            # decide who is at fault. But the server is already suspended, so the only question is whether this node's
            # link has recovered.
            return [events.ProbeLink(link, neighbour=None)]
        return [events.ProbeLink(link, self._peers.name_neighbour(link))]

    def _judge_link_test(self, tested: events.LinkTested) -> events.Pause:
        link = self._links[tested.link]
        link.observe_transfers(tested.has_passed, tested.have_others_passed)
        return events.Pause(_PAUSE_S if link.is_cleared and not link.awaits_confirmation else ROUND_S)

    # --- a handover: moving the leaderships away from a slow server

    @property
    def _should_hand_over(self) -> bool:
        return self._network.should_hand_over or self._syncs.is_slow

    def _choose_successors(self, partitions: Collection[str], now: MonotonicSeconds) -> dict[str, list[str]]:
        if not self._should_hand_over:  # the server may have recovered while its leaderships were being listed
            return {}
        peers = self._peers
        fast = peers.list_fit(now) - {bulletin.server for bulletin in peers.list_bulletins(now) if bulletin.hands_over}
        behind_bad_link = {peers.name_neighbour(url) for url, link in self._links.items() if link.should_hand_over}
        chosen = {}
        for partition in partitions:
            if successors := fast & peers.groups[partition]:
                chosen[partition] = sorted(successors - behind_bad_link or successors)
        return chosen
