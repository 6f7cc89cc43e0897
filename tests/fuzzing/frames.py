"""Fuzzed FIX frames: well-formed messages, many of them then corrupted at field or byte level."""

from random import Random
from typing import Final

from gateway.fix.dictionary.tags import Version

_ORDER: Final = "11={id}|55={symbol}|54=1|60={time}|38=10|40=2|44=9.90|"
_TEMPLATES: Final = (
    *(("D", _ORDER), ("D", _ORDER + "59=1|1=acc|")) * 8,
    *(("F", "41=1|11={id}|55={symbol}|54=1|60={time}|"), ("G", "41=1|" + _ORDER), ("H", "11=1|55={symbol}|54=1|")) * 3,
    ("F", "37=sym-1-{id}|11={id}|55={symbol}|54=2|60={time}|"),
    ("0", ""),
    ("0", "112=TEST|"),
    ("1", "112={id}|"),
    ("2", "7=1|16=0|"),
    ("2", "7=2|16=2|"),
    ("2", "7=2|16=1|"),
    ("3", "45=1|58=no|"),
    ("4", "123=Y|36={next}|"),
    ("4", "36={next}|"),
    ("5", "58=bye|"),
    ("A", "98=0|108=30|1137=9|"),
    ("A", "98=0|108=30|1137=9|141=Y|"),
    ("D", "43=Y|122={time}|" + _ORDER),
    ("D", "97=Y|50=desk|57=x|" + _ORDER),
    ("D", _ORDER + "453=2|448=X|447=D|452=1|802=1|523=a|803=1|448=Y|447=D|452=3|"),
    ("D", _ORDER + "354=3|355=a|b|"),
    ("q", "11={id}|530=7|60={time}|"),
    ("q", "11={id}|530=1|55={symbol}|54=1|60={time}|"),
    ("AF", "584={id}|585=7|"),
    ("AD", "568={id}|569=1|580=1|60={time}|"),
    ("BW", "1346={id}|1347=0|1351=1|1355=sym-1/ACME|1182=1|1183=0|"),
    ("V", "262={id}|263=0|264=1|"),
    ("j", "45=1|372=8|380=0|"),
    ("?", "58=what|"),
)
"""(MsgType, body) templates. Orders dominate, as in real traffic, so that the parser learns their layouts."""

_TAGS: Final = (
    *b"7 16 34 35 36 43 49 52 56 95 96 97 108 112 122 123 141 369 453 580 627 789 1128 1137 1351".split(),
    *b"0 01 -1 x 5000 40000 1234567890 8 9 10".split(), b"", b"\xff", b"9" * 5_000,
)  # fmt: skip
_VALUES: Final = (
    *b"0 1 2 7 9 -1 +1 007 1e5 1_000 NaN Y N A ? 1.5 .5 5. . - 9.90 1,2 8=FIX.4.4 10=000 = \xff\xfe \xd9\xa3".split(),
    *b"20260105-09:00:00 20260105-08:59:60.123 20260105-25:00:00 20270105-09:00:00.000000 00000230-00:00:00".split(),
    b"", b" ", b"a b", b"\x00", b"999999999999999999", b"1000000000000000000", b"9" * 5_000, b"1" * 60_000 + b"x",
)  # fmt: skip
_TOKENS: Final = (b"", b"\x01", b"=", b"9", b"1=", b"1=1\x01", b"453=1\x01", b"448=X\x01", b"8=FIX", b"\x0110=")
_BEGIN_STRINGS: Final = (b"FIX.4.1", *(version.begin_string.encode() for version in Version))
_SEQ_NUM_OFFSETS: Final = (*(0,) * 50, 1, 5, -1)
"""Offsets from the correct MsgSeqNum."""


class Member:
    """Generates frames for one FIX version, CompID pair and symbol. `long_text` adds a 30 kB Text(58) field."""

    def __init__(self, version: Version, name: str, venue: str, symbol: str, long_text: bool = False) -> None:
        self.begin_string = version.begin_string.encode()
        self._names = f"49={name}|56={venue}|"
        self._symbol = symbol
        self._padding = f"58={'x' * 30_000}|" if long_text else ""

    def body(self, msg_type: str, text: str, number: int, time: str) -> bytes:
        """Build the bytes between BodyLength and CheckSum. `text` follows the header; `time` is a FIX timestamp."""
        return f"35={msg_type}|{self._names}34={number}|52={time}|{text}".replace("|", "\x01").encode("latin-1")

    def framed(self, body: bytes, begin_string: bytes) -> bytes:
        """Add BeginString, BodyLength and CheckSum without using the product's encoder."""
        begin = b"8=%b\x019=%d\x01%b" % (begin_string, len(body), body)
        return b"%b10=%03d\x01" % (begin, sum(begin) % 256)

    def random_frame(self, random: Random, number: int, time: str) -> bytes:
        """Build a random frame. Slightly more than half are intact."""
        msg_type, text = random.choice(_TEMPLATES)
        following = number + random.randrange(1, 5)
        text = text.format(id=random.randrange(1, 50), symbol=self._symbol, time=time, next=following)
        number = 1 if "141=Y" in text else number + random.choice(_SEQ_NUM_OFFSETS)
        return self.corrupt(random, self.body(msg_type, text + self._padding, number, time))

    def corrupt(self, random: Random, body: bytes) -> bytes:
        """Frame `body`, possibly corrupting its fields, its bytes or the framing."""
        draw = random.random()
        if draw < 0.3:
            for _ in range(random.choice((1, 1, 1, 3))):
                body = _corrupt_fields(random, body)
        elif draw < 0.4:
            body = _corrupt_bytes(random, body)
        frame = self.framed(body, random.choice(_BEGIN_STRINGS) if draw > 0.99 else self.begin_string)
        return _corrupt_bytes(random, frame) if 0.94 < draw < 0.99 else frame


def _corrupt_fields(random: Random, body: bytes) -> bytes:
    fields = body.split(b"\x01")[:-1] or [b""]
    at = random.randrange(len(fields))
    tag, _, value = fields[at].partition(b"=")
    other_tag = random.choice((random.choice(_TAGS), b"%d" % random.randrange(1, 1_200)))
    other_value = random.choice(_VALUES)
    fields[at : at + 1] = random.choice((
        [], [fields[at], random.choice(fields)], [b"%b=%b" % (tag, other_value)], [b"%b=%b" % (other_tag, value)],
        [fields[at], b"%b=%b" % (other_tag, other_value)],
    ))  # fmt: skip
    return b"".join([field + b"\x01" for field in fields])


def _corrupt_bytes(random: Random, data: bytes) -> bytes:
    """Replace a slice with itself, a FIX token or random bytes, repeated from zero to (rarely) thousands of times."""
    at = random.randrange(len(data) + 1)
    end = at + random.choice((0, 1, 1, 2, 9, 60))
    piece = random.choice((data[at:end], random.choice(_TOKENS), random.randbytes(end - at)))
    times = min(random.paretovariate(0.6), 60_000 // (len(piece) + 1)) - random.randrange(2)
    return data[:at] + piece * int(times) + data[end:]
