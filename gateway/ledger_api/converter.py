"""Validates submitted operations, and converts them to the ledger's input records."""

import asyncio
import re
import reprlib
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from ordinal.exchange.hosting.process_config import TokenEntry
from ordinal.exchange.ledger.functions.errors import InvalidFunctionError
from ordinal.exchange.ledger.functions.validation import validate_function
from ordinal.exchange.records.decimal_text import decimal_text
from ordinal.exchange.records.ledger import functions
from ordinal.exchange.records.ledger import operations as records
from ordinal.exchange.records.ledger.amounts import MAX_AMOUNT, Amount, pack_amount
from ordinal.exchange.records.ledger.credit import SetAside
from ordinal.exchange.records.ledger.names import is_valid_name
from ordinal.gateway.http.errors import ApiError
from ordinal.gateway.http.tokens import check_permission
from ordinal.gateway.ledger_schemas import operations as api

Scales = Mapping[str, int]

_AMOUNT = re.compile(api.AMOUNT_PATTERN)
_INTEGER = re.compile(api.INTEGER_PATTERN)
_COMPILER = ThreadPoolExecutor(1, "compiler")


async def convert_batch(batch: Sequence[api.Submission], token: TokenEntry, scales: Scales) -> list[records.Submission]:
    """Return one record per submission. Raise ApiError, with the index, for the first invalid or forbidden one."""
    converted: list[records.Submission] = []
    try:
        for submission in batch:
            operation = submission.operation
            record: records.Operation
            if isinstance(operation, api.ChainableOperation):
                record = _convert_chainable(operation, scales)
            elif isinstance(operation, api.Chain):
                record = records.Chain(tuple(_convert_chainable(each, scales) for each in operation.operations))
            elif isinstance(operation, api.SetAside):
                units = parse_amount(operation.amount, operation.asset, scales, minimum=0)
                record = SetAside(operation.account, operation.asset, units)
            else:
                check_permission(token, "admin")
                if isinstance(operation, api.RegisterFunction) and len(batch) > 1:  # compiling can take seconds
                    raise ApiError("invalid_request", "register_function must be the only operation of its request")
                record = await _convert_admin(operation)
            converted.append(records.Submission(record, submission.reference or "", token.name))
    except ApiError as error:
        if len(batch) == 1:
            raise
        raise ApiError(error.code, f"{error.message} - at `$[{len(converted)}]`") from error
    return converted


async def _convert_admin(operation: api.AdminOperation) -> records.Operation:
    match operation:
        case api.DefineAsset(asset, scale):
            return records.DefineAsset(_check_name("asset", asset), scale)
        case api.RemoveFunction(name):
            return functions.RemoveFunction(name)
        case api.RegisterFunction(name, module):
            try:
                binary = await asyncio.wrap_future(_COMPILER.submit(validate_function, module))
            except InvalidFunctionError as error:
                raise ApiError("invalid_function", str(error)) from error
            return functions.RegisterFunction(_check_name("name", name), binary)


def _convert_chainable(operation: api.ChainableOperation, scales: Scales) -> records.ChainableOperation:
    if isinstance(operation, api.Transfer):  # the common case; a class pattern is several times slower
        units = parse_amount(operation.amount, operation.asset, scales)
        return records.Transfer(operation.source, operation.target, operation.asset, units)
    match operation:
        case api.CallFunction(name, accounts, assets, arguments):
            return functions.CallFunction(name, accounts, assets, tuple(map(_parse_argument, arguments)))
        case api.Deposit(account, amount, asset):
            return records.Deposit(account, asset, parse_amount(amount, asset, scales))
        case api.Withdrawal(account, amount, asset):
            return records.Withdrawal(account, asset, parse_amount(amount, asset, scales))
        case api.OpenAccount(account):
            return records.OpenAccount(_check_name("account", account))
        case api.PlaceHold(hold, source, target, amount, asset, timeout_s):
            units = parse_amount(amount, asset, scales)
            return records.PlaceHold(_check_name("hold", hold), source, target, asset, units, timeout_s)
        case api.PostHold(hold, part, part_asset):
            if part is None:
                return records.PostHold(hold, part_asset)
            if part_asset is None:
                raise ApiError("invalid_request", "asset: missing; give the hold's asset with the amount")
            return records.PostHold(hold, part_asset, parse_amount(part, part_asset, scales))
        case api.ReleaseHold(hold):
            return records.ReleaseHold(hold)
        case api.Reversal(transaction):
            return records.Reversal(transaction)


def parse_amount(text: str, asset: str, scales: Scales, minimum: int = 1) -> Amount:
    """Convert decimal text to at least `minimum` minor units. Raise ApiError instead of rounding."""
    scale = scales.get(asset)
    if scale is None:
        similar = next((name for name in scales if name.lower() == asset.lower()), None)
        remedy = f"did you mean {similar!r}?" if similar else "define it first, in a separate request"
        raise ApiError("unknown_asset", f"asset {asset!r} is not defined; {remedy}")
    match = _AMOUNT.fullmatch(text)
    if match is None:
        raise ApiError("invalid_amount", f"amount {reprlib.repr(text)} is not positive decimal text such as 10.50")
    whole, fraction = match.groups("")
    if len(fraction) != scale:
        fraction = fraction.rstrip("0").ljust(scale, "0")
        if len(fraction) > scale:
            raise ApiError("invalid_amount", f"amount {text} has too many decimal places; {asset} has {scale}")
    units = int(whole + fraction)
    if not minimum <= units <= MAX_AMOUNT:
        allowed = b" to ".join(decimal_text(bound, scale) for bound in (minimum, MAX_AMOUNT)).decode()
        raise ApiError("invalid_amount", f"amount {text} is out of range; allowed: {allowed}")
    return pack_amount(units)


def _parse_argument(text: str) -> Amount:
    if not _INTEGER.fullmatch(text) or abs(value := int(text)) > MAX_AMOUNT:
        raise ApiError("invalid_amount", f"argument {reprlib.repr(text)} is not a 128-bit integer; use minor units")
    return pack_amount(value)


def _check_name(field: str, name: str) -> str:
    if not is_valid_name(name):
        allowed = "1 to 64 of A-Z a-z 0-9 _ . : - beginning with a letter or digit"
        raise ApiError("invalid_name", f"{field} {reprlib.repr(name)} is not allowed; allowed: {allowed}")
    return name
