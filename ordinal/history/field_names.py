"""The names with which message logs show FIX fields."""

from gateway.fix.dictionary.tags import Tag
from gateway.messages.dictionary.field_table import FIELDS

_OTHER_FIELDS = """
15:Currency 23:IOIID 29:LastCapacity 30:LastMkt 53:Quantity 62:ValidUntilTime 66:ListID 67:ListSeqNo 68:TotNoOrders
70:AllocID 71:AllocTransType 72:RefAllocID 73:NoOrders 79:AllocAccount 80:AllocQty 82:NoRpts 83:RptSeq 84:CxlQty
87:AllocStatus 88:AllocRejCode 100:ExDestination 106:Issuer 117:QuoteID 118:NetMoney 119:SettlCurrAmt 124:NoExecs
127:DKReason 131:QuoteReqID 132:BidPx 133:OfferPx 134:BidSize 135:OfferSize 136:NoMiscFees 137:MiscFeeAmt
138:MiscFeeCurr 139:MiscFeeType 153:AllocAvgPx 154:AllocNetMoney 161:AllocText 194:LastSpotRate 195:LastForwardPoints
198:SecondaryOrderID 207:SecurityExchange 337:ContraTrader 366:AllocPrice 375:ContraBroker 376:ComplianceID
381:GrossTradeAmt 382:NoContraBrokers 429:ListStatusType 431:ListOrderStatus 461:CFICode 467:IndividualAllocID
537:QuoteType 548:CrossID 549:CrossType 556:LegCurrency 564:LegPositionEffect 566:LegPrice 587:LegSettlType
588:LegSettlDate 600:LegSymbol 601:LegSymbolSfx 602:LegSecurityID 603:LegSecurityIDSource 608:LegCFICode
609:LegSecurityType 610:LegMaturityMonthYear 611:LegMaturityDate 612:LegStrikePrice 616:LegSecurityExchange
623:LegRatioQty 624:LegSide 626:AllocType 637:LegLastPx 654:LegRefID 687:LegQty 755:AllocReportID 762:SecuritySubType
793:SecondaryAllocID 794:AllocReportType 857:AllocNoOrdersType 947:StrikeCurrency
"""
"""Common fields that the venue itself does not need, such as those of legs, lists, allocations and quotes."""

FIELD_NAMES = {
    **{tag.encode(): name for tag, _, name in (it.partition(":") for it in _OTHER_FIELDS.split())},
    **{tag: field.name for tag, field in FIELDS.items()},
    Tag.RAW_DATA_LENGTH: "RawDataLength",
    Tag.RAW_DATA: "RawData",
}
"""By tag, the name of each known field."""
