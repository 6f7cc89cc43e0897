"""Tracks a client's session state, so that the proxy can restore it in the new venue after a reset. Sans-I/O."""

from gateway.fix.dictionary.tags import (
    ADMIN_MSG_TYPES,
    BUSINESS_MESSAGE_REJECT,
    LOGON,
    LOGOUT,
    REJECT,
    RESEND_REQUEST,
    TRADE_CAPTURE_REPORT_REQUEST,
    TRADE_CAPTURE_REPORT_REQUEST_ACK,
    Tag,
)
from gateway.market_data.requests import REQUEST_ID_TAGS
from gateway.messages.trade_capture import SUBSCRIBE, UNSUBSCRIBE, TradeRejectReason
from ordinal.sandbox.groups import Field
from ordinal.sandbox.proxy.numbers import read_number
from ordinal.sandbox.wire import Frame

MAX_KEPT_SUBSCRIPTIONS = 5_000
"""Maximum subscriptions of a connection that outlast a reset."""
SUB_ID_TAGS = (Tag.SENDER_SUB_ID, Tag.SENDER_LOCATION_ID, Tag.TARGET_SUB_ID, Tag.TARGET_LOCATION_ID)
"""The header fields of a Logon that tell sessions with the same CompIDs apart."""
_REPLY_TAGS = (*SUB_ID_TAGS[2:], *SUB_ID_TAGS[:2])
_NOT_REPEATED = frozenset(
    (
        Tag.MSG_TYPE,
        Tag.MSG_SEQ_NUM,
        Tag.SENDING_TIME,
        Tag.POSS_DUP_FLAG,
        Tag.ORIG_SENDING_TIME,
        Tag.RESET_SEQ_NUM_FLAG,
        Tag.NEXT_EXPECTED_MSG_SEQ_NUM,
        Tag.LAST_MSG_SEQ_NUM_PROCESSED,
    )
)
_MARKET_DATA_REQUEST_REJECT = b"Y"
_DUPLICATE_ID = b"1"
"""The MDReqRejReason(281) for a duplicate MDReqID. The existing subscription with that ID continues."""
_REQUEST_ID_TAGS = {**REQUEST_ID_TAGS, TRADE_CAPTURE_REPORT_REQUEST: Tag.TRADE_REQUEST_ID}
_TRADE_REQUEST_REJECTED = b"2"
_DUPLICATE_TRADE_REQUEST_ID = TradeRejectReason.DUPLICATE_TRADE_REQUEST_ID.name.encode()


class ClientSession:
    """Tracks the sequence number and the subscriptions of one connection, starting from its `logon`."""

    def __init__(self, logon: Frame) -> None:
        self.logon = logon
        self.last_seq_num = 0
        """MsgSeqNum(34) of the client's last message that was not a resend."""
        self.has_logout = False
        """Whether either side has sent a Logout."""
        self.is_unused = False
        """Whether a reset has kept the connection, and the client has sent no application message since."""
        pairs = zip(_REPLY_TAGS, map(logon.find, SUB_ID_TAGS), strict=True)
        self._reply_routing = [(tag, value) for tag, value in pairs if value]
        self._subscriptions: dict[Field, Frame] = {}
        self._scripted: set[Field] = set()
        """The IDs of the subscriptions that a rule has answered."""
        self._unconfirmed: set[Field] = set()
        """The IDs of the requests that may yet be rejected."""

    def on_received(self, frame: Frame) -> None:
        """Note a message from the client."""
        msg_type = frame.msg_type
        if frame.find(Tag.POSS_DUP_FLAG) != b"Y":
            self.last_seq_num = read_number(frame)
        if msg_type == LOGOUT:
            self.has_logout = True
        elif is_reset_logon(frame):
            self._subscriptions.clear()
        elif msg_type not in ADMIN_MSG_TYPES:
            self.is_unused = False
            if request_id := _find_request_id(frame):
                self._on_request(request_id, frame)

    def _on_request(self, request_id: Field, frame: Frame) -> None:
        if len(self._unconfirmed) >= MAX_KEPT_SUBSCRIPTIONS:
            self._unconfirmed.clear()
        self._unconfirmed.add(request_id)
        kind, subscriptions = frame.find(Tag.SUBSCRIPTION_REQUEST_TYPE), self._subscriptions
        if kind == UNSUBSCRIBE:
            subscriptions.pop(request_id, None)
        elif kind == SUBSCRIBE and request_id not in subscriptions and len(subscriptions) < MAX_KEPT_SUBSCRIPTIONS:
            subscriptions[request_id] = frame
            self._scripted.discard(request_id)
            if len(self._scripted) > MAX_KEPT_SUBSCRIPTIONS:
                self._scripted &= subscriptions.keys()

    def reuses_id(self, frame: Frame) -> bool:
        """Return whether a message subscribes with the ID of an earlier request that may still be rejected.

        A reject names only the ID, so it would be unclear which of the two requests it means. The caller must wait for
        the earlier request's answer, and then call `on_confirmed`.
        """
        return _find_request_id(frame) in self._unconfirmed and frame.find(Tag.SUBSCRIPTION_REQUEST_TYPE) == SUBSCRIBE

    def on_confirmed(self) -> None:
        """Note that all requests so far have been answered, so that no reject of them is still to come."""
        self._unconfirmed.clear()

    def on_intercepted(self, frame: Frame) -> None:
        """Note that a rule answers a request in place of the venue."""
        request_id = _find_request_id(frame)
        if request_id in self._subscriptions and read_number(self._subscriptions[request_id]) == read_number(frame):
            self._scripted.add(request_id)

    def on_sent(self, frame: Frame) -> None:
        """Note a message to the client."""
        msg_type = frame.msg_type
        if msg_type == LOGOUT:
            self.has_logout = True
        elif msg_type == _MARKET_DATA_REQUEST_REJECT and frame.find(Tag.MD_REQ_REJ_REASON) != _DUPLICATE_ID:
            self._subscriptions.pop((Tag.MD_REQ_ID, frame.find(Tag.MD_REQ_ID)), None)
        elif msg_type == TRADE_CAPTURE_REPORT_REQUEST_ACK and _ends_trade_subscription(frame):
            self._subscriptions.pop((Tag.TRADE_REQUEST_ID, frame.find(Tag.TRADE_REQUEST_ID)), None)
        elif msg_type in (REJECT, BUSINESS_MESSAGE_REJECT):
            number = read_number(frame, Tag.REF_SEQ_NUM)
            self._subscriptions = {key: it for key, it in self._subscriptions.items() if read_number(it) != number}

    def address_reply(self, frame: Frame) -> Frame:
        """Give a message to the client the SubIDs and LocationIDs of the Logon, unless its request had its own."""
        if not self._reply_routing:
            return frame
        missing = [field for field in self._reply_routing if not frame.find(field[0])]
        end = 1 + next(index for index, (tag, _) in enumerate(frame.fields) if tag == Tag.TARGET_COMP_ID)
        return Frame(frame.begin_string, [*frame.fields[:end], *missing, *frame.fields[end:]])

    def list_repeats(self, sending_time: bytes, resend_from: int | None) -> tuple[list[Frame], list[Frame]]:
        """Return the messages that restore the session in a new venue, numbered from 1, as two lists.

        The first list is for the venue: the Logon, a ResendRequest if the reset interrupted a resend, and the
        subscriptions that the venue served. The second list has the subscriptions that a rule answered.
        """
        frames = [self.logon]
        if resend_from is not None:
            comp_ids = [(tag, self.logon.find(tag)) for tag in (Tag.SENDER_COMP_ID, Tag.TARGET_COMP_ID)]
            limits = (Tag.BEGIN_SEQ_NO, b"%d" % resend_from), (Tag.END_SEQ_NO, b"0")
            frames.append(Frame(self.logon.begin_string, [(Tag.MSG_TYPE, RESEND_REQUEST), *comp_ids, *limits]))
        ids = sorted(self._subscriptions, key=self._scripted.__contains__)
        first_scripted = len(frames) + len(self._subscriptions.keys() - self._scripted)
        frames += map(self._subscriptions.__getitem__, ids)
        repeats = [_repeat(frame, number, sending_time) for number, frame in enumerate(frames, 1)]
        self._subscriptions, self._scripted = dict(zip(ids, repeats[len(repeats) - len(ids) :], strict=True)), set()
        return repeats[:first_scripted], repeats[first_scripted:]


def is_reset_logon(frame: Frame) -> bool:
    """Return whether a message is a Logon with ResetSeqNumFlag(141)=Y."""
    return frame.msg_type == LOGON and frame.find(Tag.RESET_SEQ_NUM_FLAG) == b"Y"


def _find_request_id(frame: Frame) -> Field | None:
    tag = _REQUEST_ID_TAGS.get(frame.msg_type)
    return None if tag is None else (tag, frame.find(tag))


def _ends_trade_subscription(ack: Frame) -> bool:
    """Return whether a TradeCaptureReportRequestAck(AQ) rejects a subscription, other than for a duplicate ID."""
    is_new_reject = (
        ack.find(Tag.TRADE_REQUEST_STATUS) == _TRADE_REQUEST_REJECTED and ack.find(Tag.POSS_DUP_FLAG) != b"Y"
    )
    is_for_subscription = ack.find(Tag.SUBSCRIPTION_REQUEST_TYPE) == SUBSCRIBE
    return is_new_reject and is_for_subscription and not ack.find(Tag.TEXT).startswith(_DUPLICATE_TRADE_REQUEST_ID)


def _repeat(frame: Frame, number: int, sending_time: bytes) -> Frame:
    header = frame.fields[0], (Tag.MSG_SEQ_NUM, b"%d" % number), (Tag.SENDING_TIME, sending_time)
    return Frame(frame.begin_string, [*header, *(field for field in frame.fields if field[0] not in _NOT_REPEATED)])
