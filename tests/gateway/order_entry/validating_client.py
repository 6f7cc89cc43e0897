"""A member of the sans-I/O venue that validates every reply with QuickFIX."""

from gateway.fix.dictionary.tags import Version
from tests.kit.dictionaries import validate_report
from tests.kit.sans_io_venue import SansIoVenue
from tests.kit.wire import fields_of

TIME = "20260105-09:00:00"
ORDER = f"55=XYZ|54=1|60={TIME}|38=1|40=2|44=10|"
BODIES = {
    "D": ORDER,
    "G": f"41=R|{ORDER}",
    "F": f"41=R|55=XYZ|54=1|60={TIME}|",
    "H": "55=XYZ|54=1|",
    "q": f"530=7|60={TIME}|",
    "AF": "585=7|",
}


class Client:
    """Sends requests in one FIX version and validates every reply."""

    def __init__(self, version: Version) -> None:
        self._version = version
        self._venue = SansIoVenue(begin_string=version.begin_string)
        self._sent = 0

    def send(self, msg_type: str, extra: str = "", header: str = "") -> str:
        """Send the standard body, extended or overridden by `extra`. Return the last reply."""
        self._sent += 1
        request_id = f"{584 if msg_type == 'AF' else 11}=X{self._sent}|"
        overridden = fields_of(extra)
        kept = (b"%b=%b|" % item for item in fields_of(BODIES[msg_type]).items() if item[0] not in overridden)
        reply = self._venue.send("CL1", msg_type, header + request_id + b"".join(kept).decode() + extra)[-1]
        validate_report(reply, self._version)
        assert f"|{request_id}" in reply, extra
        return reply
