"""The name, data type and standard values of each field that the venue sends, validates or names in a reject.

The table merges all FIX versions, so a value that any version defines passes validation in every version. Listing a
field here does not make the venue accept it.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from gateway.fix.dictionary.data_dictionary import FieldDefinition


def split_rows(table: str) -> Iterator[list[str]]:
    """Split a table into rows of words. An indented line continues the previous row."""
    for line in table.replace("\n  ", " ").strip().splitlines():
        yield line.split()


def expand_ranges(texts: Iterable[str]) -> Iterator[bytes]:
    """Expand tag numbers and inclusive ranges such as `200-202`."""
    for text in texts:
        first, _, last = text.partition("-")
        yield from (b"%d" % tag for tag in range(int(first), int(last or first) + 1))


_TABLE: Final = """
1 Account STRING
6 AvgPx PRICE
7 BeginSeqNo SEQNUM
8 BeginString STRING
9 BodyLength LENGTH
10 CheckSum STRING
11 ClOrdID STRING
12 Commission AMT
13 CommType CHAR 1 2 3 4 5 6 7 8
14 CumQty QTY
16 EndSeqNo SEQNUM
17 ExecID STRING
18 ExecInst MULTIPLEVALUESTRING 0 1 2 3 4 5 6 7 8 9 A B C D E F G H I J K L M N O P Q R S T U V W X Y Z a b c d e f g h
  i j k l m n o p q r s t u v w x y z
19 ExecRefID STRING
20 ExecTransType CHAR
21 HandlInst CHAR 1 2 3
22 SecurityIDSource STRING 1 2 3 4 5 6 7 8 9 A B C D E F G H I J K L M N P Q R S T U V W X Y
31 LastPx PRICE
32 LastQty QTY
33 NoLinesOfText NUMINGROUP
34 MsgSeqNum SEQNUM
35 MsgType STRING
36 NewSeqNo SEQNUM
37 OrderID STRING
38 OrderQty QTY
39 OrdStatus CHAR
40 OrdType CHAR 1 2 3 4 5 6 7 8 9 A B C D E F G H I J K L M P Q R S
41 OrigClOrdID STRING
42 OrigTime UTCTIMESTAMP
43 PossDupFlag BOOLEAN
44 Price PRICE
45 RefSeqNum SEQNUM
47 Rule80A CHAR A B C D E F H I J K L M N O P R S T U W X Y Z
48 SecurityID STRING
49 SenderCompID STRING
50 SenderSubID STRING
52 SendingTime UTCTIMESTAMP
54 Side CHAR 1 2 3 4 5 6 7 8 9 A B C D E F G H
55 Symbol STRING
56 TargetCompID STRING
57 TargetSubID STRING
58 Text STRING
59 TimeInForce CHAR 0 1 2 3 4 5 6 7 8 9 A B C
60 TransactTime UTCTIMESTAMP
63 SettlType STRING
64 SettlDate LOCALMKTDATE
65 SymbolSfx STRING
75 TradeDate LOCALMKTDATE
77 PositionEffect CHAR C D F N O R
78 NoAllocs NUMINGROUP
81 ProcessCode CHAR 0 1 2 3 4 5 6
97 PossResend BOOLEAN
98 EncryptMethod INT
99 StopPx PRICE
102 CxlRejReason INT
103 OrdRejReason INT
107 SecurityDesc STRING
108 HeartBtInt INT
110 MinQty QTY
111 MaxFloor QTY
112 TestReqID STRING
114 LocateReqd BOOLEAN
115 OnBehalfOfCompID STRING
116 OnBehalfOfSubID STRING
120 SettlCurrency CURRENCY
121 ForexReq BOOLEAN
122 OrigSendingTime UTCTIMESTAMP
123 GapFillFlag BOOLEAN
126 ExpireTime UTCTIMESTAMP
128 DeliverToCompID STRING
129 DeliverToSubID STRING
140 PrevClosePx PRICE
141 ResetSeqNumFlag BOOLEAN
142 SenderLocationID STRING
143 TargetLocationID STRING
144 OnBehalfOfLocationID STRING
145 DeliverToLocationID STRING
146 NoRelatedSym NUMINGROUP
148 Headline STRING
150 ExecType CHAR 0 1 2 3 4 5 6 7 8 9 A B C D E F G H I J K L M N
151 LeavesQty QTY
152 CashOrderQty QTY
167 SecurityType STRING ? AN BA BN CB CD CL CN CP CS DN DR FN GN GO MF MN MT PN PS RP SL TB TD ABS BAB BDN BOX CAN CAP
  CDS CFD CMB CMO CPP CTB ETC ETF ETN FAC FHA FHL FLR FOR FRA FRN FUT FWD IET IRS JCD LQN MBS MIO MMF MPO MPP MPT MTN
  NCD NCP OOC OOF OOP OPT PEF RAN RCD REV SFP SOV STN TAN TBA TDR TMB TRS UST WAR XCN YCD ZOO BNST CAMM CASH CLCP CLLR
  CMBS COFO COFP CORP CPIB DINP DUAL EUCD EUCP EUTD FADN FXBN FXDN GOVT LOFC MLEG MUNI NONE PROV PZFJ REPO RVLV RVRP
  SLQN TAXA TCAL TECP TERM TFRN TINT TIPS TLQN TMCP TPRN TRAN USTB VRDN VRDO YANK BRADY EQFWD EUFRN EUMTN EUNCP EUSOV
  FXFWD FXNDF FXNDS INDEX MCPIB ONITE Other PFAND SPCLA SPCLO SPCLT SUPRA SWING TBILL TBOND TNOTE BDBSKT BRIDGE DVPLDG
  EQBSKT EUCORP EXOTIC FXSPOT FXSWAP PRCORP STRUCT XLINKD AMENDED BUYSELL DEFLTED DIGITAL EUSTLQN EUSUPRA FORWARD
  FUTSWAP FWDSWAP MATURED REPLACD RETIRED RVLVTRM SECLOAN SPOTFWD VARSWAP WITHDRN COLLBSKT MRGNLOAN RTRNSWAP SECDERIV
  SWAPTION XMISSION CMDTYSWAP CRLTNSWAP DIMSUMSOV DVDNDSWAP LOANLEASE SECPLEDGE SPREADBET DIMSUMCORP FWDFRTAGMT
  PRTFLIOSWAP
168 EffectiveTime UTCTIMESTAMP
192 OrderQty2 QTY
193 SettlDate2 LOCALMKTDATE
200 MaturityMonthYear MONTHYEAR
201 PutOrCall INT 0 1 2 3
202 StrikePrice PRICE
203 CoveredOrUncovered INT 0 1
204 CustomerOrFirm INT 0 1
205 MaturityDay DAYOFMONTH
206 OptAttribute CHAR
210 MaxShow QTY
211 PegOffsetValue FLOAT
215 NoRoutingIDs NUMINGROUP
216 RoutingType INT
217 RoutingID STRING
218 Spread PRICEOFFSET
223 CouponRate PERCENTAGE
224 CouponPaymentDate LOCALMKTDATE
225 IssueDate LOCALMKTDATE
226 RepurchaseTerm INT
227 RepurchaseRate PERCENTAGE
228 Factor FLOAT
229 TradeOriginationDate LOCALMKTDATE
231 ContractMultiplier FLOAT
232 NoStipulations NUMINGROUP
235 YieldType STRING PUT BOOK CALL MARK TRUE CLOSE GROSS WORST ANNUAL CHANGE SIMPLE TENDER ATISSUE CURRENT OPENAVG
  AFTERTAX COMPOUND LASTYEAR MATURITY PROCEEDS TAXEQUIV GOVTEQUIV INFLATION LASTCLOSE LASTMONTH PREVCLOSE VALUE1/32
  VALUE1_32 NEXTREFUND SEMIANNUAL AVGMATURITY LASTQUARTER LONGAVGLIFE SHORTAVGLIFE INVERSEFLOATER
236 Yield PERCENTAGE
240 RedemptionDate LOCALMKTDATE
241 UnderlyingCouponPaymentDate LOCALMKTDATE
242 UnderlyingIssueDate LOCALMKTDATE
244 UnderlyingRepurchaseTerm INT
245 UnderlyingRepurchaseRate PERCENTAGE
246 UnderlyingFactor FLOAT
247 UnderlyingRedemptionDate LOCALMKTDATE
262 MDReqID STRING
263 SubscriptionRequestType CHAR 0 1 2
264 MarketDepth INT
265 MDUpdateType INT
266 AggregatedBook BOOLEAN
267 NoMDEntryTypes NUMINGROUP
268 NoMDEntries NUMINGROUP
269 MDEntryType CHAR
270 MDEntryPx PRICE
271 MDEntrySize QTY
272 MDEntryDate UTCDATEONLY
273 MDEntryTime UTCTIMEONLY
277 TradeCondition MULTIPLEVALUESTRING
278 MDEntryID STRING
279 MDUpdateAction CHAR
281 MDReqRejReason CHAR
286 OpenCloseSettlFlag MULTIPLEVALUESTRING
313 UnderlyingMaturityMonthYear MONTHYEAR
315 UnderlyingPutOrCall INT
316 UnderlyingStrikePrice PRICE
317 UnderlyingOptAttribute CHAR
320 SecurityReqID STRING
322 SecurityResponseID STRING
324 SecurityStatusReqID STRING
325 UnsolicitedIndicator BOOLEAN
326 SecurityTradingStatus INT
330 BuyVolume QTY
331 SellVolume QTY
335 TradSesReqID STRING
336 TradingSessionID STRING
340 TradSesStatus INT
346 NumberOfOrders INT
347 MessageEncoding STRING
348 EncodedIssuerLen LENGTH
350 EncodedSecurityDescLen LENGTH
354 EncodedTextLen LENGTH
355 EncodedText DATA
358 EncodedHeadlineLen LENGTH
359 EncodedHeadline DATA
362 EncodedUnderlyingIssuerLen LENGTH
364 EncodedUnderlyingSecurityDescLen LENGTH
369 LastMsgSeqNumProcessed SEQNUM
371 RefTagID INT
372 RefMsgType STRING
373 SessionRejectReason INT
377 SolicitedFlag BOOLEAN
378 ExecRestatementReason INT
379 BusinessRejectRefID STRING
380 BusinessRejectReason INT
383 MaxMessageSize LENGTH
386 NoTradingSessions NUMINGROUP
387 TotalVolumeTraded QTY
388 DiscretionInst CHAR 0 1 2 3 4 5 6 7
389 DiscretionOffsetValue FLOAT
393 TotNoRelatedSym INT
423 PriceType INT 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25
427 GTBookingInst INT 0 1 2
432 ExpireDate LOCALMKTDATE
434 CxlRejResponseTo CHAR
435 UnderlyingCouponRate PERCENTAGE
436 UnderlyingContractMultiplier FLOAT
442 MultiLegReportingType CHAR 1 2 3
447 PartyIDSource CHAR
448 PartyID STRING
452 PartyRole INT
453 NoPartyIDs NUMINGROUP
454 NoSecurityAltID NUMINGROUP
455 SecurityAltID STRING
456 SecurityAltIDSource STRING
457 NoUnderlyingSecurityAltID NUMINGROUP
460 Product INT 1 2 3 4 5 6 7 8 9 10 11 12 13
462 UnderlyingProduct INT
464 TestMessageIndicator BOOLEAN
468 RoundingDirection CHAR 0 1 2
469 RoundingModulus FLOAT
479 CommCurrency CURRENCY
480 CancellationRights CHAR M N O Y
481 MoneyLaunderingStatus CHAR 1 2 3 N Y
487 TradeReportTransType INT
497 FundRenewWaiv CHAR
516 OrderPercent PERCENTAGE
523 PartySubID STRING
526 SecondaryClOrdID STRING
527 SecondaryExecID STRING
528 OrderCapacity CHAR A G I M P R W
529 OrderRestrictions MULTIPLEVALUESTRING 1 2 3 4 5 6 7 8 9 A B C D E F G H I
530 MassCancelRequestType CHAR 1 2 3 4 5 6 7 8 9 A B C
531 MassCancelResponse CHAR
532 MassCancelRejectReason INT
533 TotalAffectedOrders INT
541 MaturityDate LOCALMKTDATE
542 UnderlyingMaturityDate LOCALMKTDATE
544 CashMargin CHAR 1 2 3
552 NoSides NUMINGROUP
553 Username STRING
554 Password STRING
555 NoLegs NUMINGROUP
559 SecurityListRequestType INT
560 SecurityRequestResult INT
561 RoundLot QTY
568 TradeRequestID STRING
569 TradeRequestType INT 0 1 2 3 4
570 PreviouslyReported BOOLEAN
571 TradeReportID STRING
572 TradeReportRefID STRING
573 MatchStatus CHAR 0 1 2 3
580 NoDates NUMINGROUP
581 AccountType INT 1 2 3 4 6 7 8 9 10 11 12 13
582 CustOrderCapacity INT 1 2 3 4 5
584 MassStatusReqID STRING
585 MassStatusReqType INT 1 2 3 4 5 6 7 8 9 10
586 OrigOrdModTime UTCTIMESTAMP
589 DayBookingInst CHAR 0 1 2
590 BookingUnit CHAR 0 1 2
591 PreallocMethod CHAR 0 1
625 TradingSessionSubID STRING
627 NoHops NUMINGROUP
628 HopCompID STRING
630 HopRefID SEQNUM
635 ClearingFeeIndicator STRING 1 2 3 4 5 9 B C E F H I L M
636 WorkingIndicator BOOLEAN
638 PriorityIndicator INT
640 Price2 PRICE
660 AcctIDSource INT 1 2 3 4 5 6 99
662 BenchmarkPrice PRICE
663 BenchmarkPriceType INT
667 ContractSettlMonth MONTHYEAR
668 DeliveryForm INT 1 2
696 YieldRedemptionDate LOCALMKTDATE
697 YieldRedemptionPrice PRICE
698 YieldRedemptionPriceType INT
701 YieldCalcDate LOCALMKTDATE
711 NoUnderlyings NUMINGROUP
715 ClearingBusinessDate LOCALMKTDATE
725 ResponseTransportType INT 0 1
748 TotNumTradeReports INT
749 TradeRequestResult INT
750 TradeRequestStatus INT
775 BookingType INT 0 1 2
779 LastUpdateTime UTCTIMESTAMP
788 TerminationType INT 1 2 3 4
789 NextExpectedMsgSeqNum SEQNUM
790 OrdStatusReqID STRING
797 CopyMsgIndicator BOOLEAN
802 NoPartySubIDs NUMINGROUP
803 PartySubIDType INT
810 UnderlyingPx PRICE
828 TrdType INT 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 22 23 24 25 26 27 28 29 30 31 32 33 34 35 36 37 38
  39 40 41 42 43 44 45 46 47 48 49 50 51 52 53 54 55 56 57 58 59 60 61 62 63 64 65 66
829 TrdSubType INT
835 PegMoveType INT 0 1
836 PegOffsetType INT 0 1 2 3 4
837 PegLimitType INT 0 1 2
838 PegRoundDirection INT 1 2
840 PegScope INT 1 2 3 4
841 DiscretionMoveType INT 0 1
842 DiscretionOffsetType INT 0 1 2 3
843 DiscretionLimitType INT 0 1 2
844 DiscretionRoundDirection INT 1 2
846 DiscretionScope INT 1 2 3 4
847 TargetStrategy INT 1 2 3
848 TargetStrategyParameters STRING
849 ParticipationRate PERCENTAGE
851 LastLiquidityInd INT
854 QtyType INT 0 1 2
855 SecondaryTrdType INT
864 NoEvents NUMINGROUP
869 PctAtRisk PERCENTAGE
870 NoInstrAttrib NUMINGROUP
873 DatedDate LOCALMKTDATE
874 InterestAccrualDate LOCALMKTDATE
875 CPProgram INT 1 2 3 4 5 6 7 8 99
879 UnderlyingQty QTY
880 TrdMatchID STRING
882 UnderlyingDirtyPrice PRICE
883 UnderlyingEndPrice PRICE
884 UnderlyingStartValue AMT
885 UnderlyingCurrentValue AMT
886 UnderlyingEndValue AMT
887 NoUnderlyingStips NUMINGROUP
893 LastFragment BOOLEAN
898 MarginRatio PERCENTAGE
911 TotNumReports INT
912 LastRptRequested BOOLEAN
915 AgreementDate LOCALMKTDATE
916 StartDate LOCALMKTDATE
917 EndDate LOCALMKTDATE
919 DeliveryType INT 0 1 2 3 4
925 NewPassword STRING
957 NoStrategyParameters NUMINGROUP
969 MinPriceIncrement FLOAT
1003 TradeID STRING
1057 AggressorIndicator BOOLEAN
1079 MaturityTime TZTIMEONLY
1082 SecondaryDisplayQty QTY
1083 DisplayWhen CHAR
1084 DisplayMethod CHAR
1085 DisplayLowQty QTY
1086 DisplayHighQty QTY
1087 DisplayMinIncr QTY
1088 RefreshQty QTY
1089 MatchIncrement QTY
1090 MaxPriceLevels INT
1091 PreTradeAnonymity BOOLEAN
1092 PriceProtectionScope CHAR
1094 PegPriceType INT
1096 PegSecurityIDSource STRING
1097 PegSecurityID STRING
1098 PegSymbol STRING
1099 PegSecurityDesc STRING
1100 TriggerType CHAR
1101 TriggerAction CHAR
1102 TriggerPrice PRICE
1103 TriggerSymbol STRING
1104 TriggerSecurityID STRING
1105 TriggerSecurityIDSource STRING
1106 TriggerSecurityDesc STRING
1107 TriggerPriceType CHAR
1108 TriggerPriceTypeScope CHAR
1109 TriggerPriceDirection CHAR
1110 TriggerNewPrice PRICE
1111 TriggerOrderType CHAR
1112 TriggerNewQty QTY
1113 TriggerTradingSessionID STRING
1114 TriggerTradingSessionSubID STRING
1128 ApplVerID STRING
1137 DefaultApplVerID STRING
1138 DisplayQty QTY
1140 MaxTradeVol QTY
1149 HighLimitPrice PRICE
1180 ApplID STRING
1181 ApplSeqNum SEQNUM
1182 ApplBegSeqNum SEQNUM
1183 ApplEndSeqNum SEQNUM
1346 ApplReqID STRING
1347 ApplReqType INT
1348 ApplResponseType INT
1349 ApplTotalMessageCount INT
1350 ApplLastSeqNum SEQNUM
1351 NoApplIDs NUMINGROUP
1352 ApplResendFlag BOOLEAN
1353 ApplResponseID STRING
1354 ApplResponseError INT
1355 RefApplID STRING
1356 ApplReportID STRING
1357 RefApplLastSeqNum SEQNUM
1369 MassActionReportID STRING
1426 ApplReportType INT
1608 InitialDisplayQty QTY
1624 NoMatchInst NUMINGROUP
1628 TriggerScope INT
1629 ExposureDuration INT
1803 AuctionType INT
1805 AuctionInstruction INT
1822 MinQtyMethod INT
2362 SelfMatchPreventionID STRING
2376 PartyRoleQualifier INT
2446 AggressorSide CHAR
2676 MaximumPriceDeviation PERCENTAGE
2964 SelfMatchPreventionInstruction INT
8013 CancelOnDisconnect BOOLEAN
"""
"""The field definitions, one per row: tag, name, type and, for an enumerated field, its valid values.

If a row lists values, any other value gets a Reject(3).
"""

FIELDS: Final = {
    tag.encode(): FieldDefinition(name, type_, tuple(values)) for tag, name, type_, *values in split_rows(_TABLE)
}
