"""What the peer has proven to have received (architecture, sessions).

An answered TestRequest of ours proves all that was sent before it, unless the peer has asked for something again in the
meantime; its first ResendRequest all before what it asks for; LastMsgSeqNumProcessed(369) says it in so many words, and
so does NextExpectedMsgSeqNum(789) in a Logon.
What a socket has taken proves nothing, and neither does a Logout: the peer may never have read it.
"""


class AckTracker:
    """`proven` is the last number that has arrived for certain. `ask_at` is when to ask for a proof, 0 for not at all.

    Time in monotonic nanoseconds. TestRequests are counted over all numberings, so that a late answer proves nothing of
    a new one.
    """

    __slots__ = ("_asked", "_awaited", "_lacks", "ask_at", "proven")

    def __init__(self, proven: int = 0) -> None:
        self._asked = 0
        self.clear()
        self.proven = proven

    def clear(self) -> None:
        """Numbers begin again at 1."""
        self.proven = 0
        self.connected()

    def connected(self) -> None:
        """A new connection: what was asked on the last one has no answer any more."""
        self.ask_at = 0
        self._awaited = 0
        self._lacks = False

    def ask(self, msg_seq_num: int) -> bytes:
        """The TestReqID(112) of the TestRequest with this number."""
        self._asked += 1
        self._awaited = msg_seq_num
        self.ask_at = 0
        return self._test_req_id

    @property
    def _test_req_id(self) -> bytes:
        return b"TEST-%d" % self._asked

    def answered(self, test_req_id: bytes) -> None:
        """A Heartbeat has come with this TestReqID, empty if it had none."""
        if self._awaited and test_req_id == self._test_req_id:
            self.processed(self._awaited)
            self._awaited = 0
            self._lacks = False

    def processed(self, msg_seq_num: int) -> None:
        """Everything up to this number has arrived."""
        self.proven = max(self.proven, msg_seq_num)

    def lacks(self, msg_seq_num: int) -> None:
        """The peer asks again for messages from this number on.

        It may ask gap by gap: only the first request proves anything.
        """
        if not self._lacks:
            self.processed(msg_seq_num - 1)
        self._lacks = True
        self._awaited = 0
