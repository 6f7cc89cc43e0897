"""The expected answers to mass requests, as MsgType and body."""

AT = "60=20260105-09:00:00.000000|"
LAST_STATUS = "37=NONE|17=0|150=I|39=8|584=MS1|911={}|912=Y|55=ABC|54=2|151=0|14=0|6=0|"
ALL = ("r", f"37=sym-1-40|11=MC1|530=7|531=7|533=3|{AT}")
PART = ("r", f"37=sym-2-50|11=MC1|530=7|531=0|532=99|533=2|{AT}58=PARTIAL: sym-1 pending|")
NOTHING_YET = ("r", "37=NONE|11=MC1|530=7|531=0|532=99|533=0|58=PARTIAL: sym-1, sym-2 pending|")
REJECTED_IN_ONE = (
    "r",
    f"37=sym-1-40|11=MC1|530=7|531=0|532=99|533=2|{AT}58=DUPLICATE_CL_ORD_ID: ClOrdID(11) was used before (sym-1)|",
)
REJECTED = (
    "r",
    f"37=sym-1-40|11=MC1|530=1|531=0|532=1|533=0|55=NONE|54=1|{AT}"
    "58=UNKNOWN_SYMBOL: Symbol(55) is not listed on this venue (NONE)|",
)
FULL_STATUS = ("8", LAST_STATUS.format(3) + AT)
PARTIAL_STATUS = ("8", f"{LAST_STATUS.format(1)}{AT}58=PARTIAL: sym-2 pending|")
ANSWERS = [ALL, PART, NOTHING_YET, REJECTED_IN_ONE, REJECTED, FULL_STATUS, PARTIAL_STATUS]
"""(MsgType, body) of every response that these tests expect."""
