"""Records a port's rejected connections and Logons for the log, status and metrics."""

from collections import Counter, deque

from msgspec.structs import asdict

from ordinal.exchange.telemetry.log import logger
from ordinal.exchange.telemetry.status import RejectedLogon
from ordinal.gateway.clock import instant
from ordinal.gateway.fix.reject_reasons import Reason
from ordinal.gateway.fix.session.events import LogonReceived

_MAX_RECENT = 100
log = logger()


class RejectedLogons:
    """The most recent rejects, and the counts of all rejects by code."""

    def __init__(self) -> None:
        self.recent: deque[RejectedLogon] = deque(maxlen=_MAX_RECENT)
        self.counts: Counter[str] = Counter()

    def add(
        self,
        session: str | None,
        reason: Reason,
        peer: str,
        logon: LogonReceived | None = None,
        numbers: tuple[int | None, int | None] = (None, None),
    ) -> None:
        """Record a reject. `session` is None if the peer has not named a known session.

        `numbers` are the session's next inbound and outbound MsgSeqNums, if the gateway knows them.
        """
        version, msg_seq_num = (None, None) if logon is None else (logon.begin_string.decode(), logon.msg_seq_num)
        rejected = RejectedLogon(
            time=instant().wall,
            session=session,
            reason=reason.text,
            peer=peer,
            version=version,
            msg_seq_num=msg_seq_num,
            next_in=numbers[0],
            next_out=numbers[1],
        )
        self.counts[reason.code.name] += 1
        self.recent.append(rejected)
        log.warning("logon rejected", **{key: value for key, value in asdict(rejected).items() if key != "time"})
