"""Validates submitted operations, and converts them to the ledger's input records.

An operation becomes the record of the same name, field by field. A new operation needs no code here unless it has a new
type of field.
"""

import asyncio
import re
import reprlib
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from functools import cache, partial
from typing import Any, get_args

import msgspec

from exchange.ledger.functions.host import InvalidFunctionError
from exchange.ledger.functions.registry import validate_function
from exchange.record_text import to_nanoseconds
from exchange.records.amounts import MAX_AMOUNT, Amount, pack_amount
from exchange.records.codec import MAX_INT, decimal_text
from exchange.records.ledger import operations as records
from exchange.records.ledger.names import is_valid_name
from exchange.records.trading.entities import SYMBOL_PATTERN, Token
from ordinal.api.errors import ApiError
from ordinal.api.ledger import operations as api
from ordinal.http.tokens import check_role

Scales = Mapping[str, int]

_AMOUNT = re.compile(api.AMOUNT_PATTERN)
_INTEGER = re.compile(api.INTEGER_PATTERN)
_COMPILER = ThreadPoolExecutor(1, "compiler")
_RECORDS: dict[str, type[records.Operation]] = {record.__name__: record for record in get_args(records.Operation)}
_NEW_NAMES = {
    schema: [field.name for field in msgspec.structs.fields(schema) if field.type == api.NewName]
    for schema in get_args(api.Operation)
}


async def convert_batch(batch: Sequence[api.Submission], token: Token, scales: Scales) -> list[records.Submission]:
    """Return one record per submission. Raise ApiError, with the index, for the first invalid or forbidden one."""
    converted: list[records.Submission] = []
    convert_options: Callable[[datetime | None, bool], records.SubmissionOptions | None]
    convert_options = partial(_convert_options, token)
    if len(batch) > 1:  # the submissions of a batch usually have the same `created_at`
        convert_options = cache(convert_options)
    try:
        for submission in batch:
            operation = submission.operation
            record: records.Operation
            # The three most frequent operations come first, because converting by field names is slow.
            if type(operation) is api.Transfer and not operation.force:
                units = parse_amount(operation.amount, operation.asset, scales)
                record = records.Transfer(operation.source, operation.target, operation.asset, units)
            elif type(operation) is api.Deposit:
                units = parse_amount(operation.amount, operation.asset, scales)
                record = records.Deposit(operation.account, operation.asset, units)
            elif type(operation) is api.Withdrawal and not operation.force:
                units = parse_amount(operation.amount, operation.asset, scales)
                record = records.Withdrawal(operation.account, operation.asset, units)
            elif isinstance(operation, api.RegisterFunction):
                check_role(token, "administrator")
                if len(batch) > 1:  # compiling can take seconds
                    raise ApiError("invalid_request", "register_function must be the only operation of its request")
                record = await _compile_function(operation)
            elif isinstance(operation, api.ForcibleOperation) and operation.force:
                record = _convert_forced(operation, token, scales)
            else:
                may_freeze = token.role == "onboarding" and isinstance(operation, api.FreezeAccount)
                if isinstance(operation, api.AdminOperation) and not may_freeze:
                    check_role(token, "administrator")
                record = _convert_operation(operation, scales)
            options = convert_options(submission.created_at, len(converted) + 1 < len(batch))
            converted.append(
                records.Submission(record, submission.reference or "", token.name, submission.memo)
                if options is None
                else records.SubmissionWithOptions(
                    record, submission.reference or "", token.name, submission.memo, options
                )
            )
    except ApiError as error:
        if len(batch) == 1:
            raise
        raise ApiError(error.code, f"{error.message} - at `$[{len(converted)}]`") from error
    return converted


def _convert_options(token: Token, created_at: datetime | None, has_more: bool) -> records.SubmissionOptions | None:
    """Return the options of a submission, or None if it needs none."""
    if created_at is None and not token.shared_references:
        return None
    if created_at is None:
        return records.SubmissionOptions(shared=True)
    nanoseconds = to_nanoseconds(created_at)
    return records.SubmissionOptions(min(max(0, nanoseconds), MAX_INT), token.shared_references, has_more)


async def _compile_function(operation: api.RegisterFunction) -> records.Operation:
    try:
        binary = await asyncio.wrap_future(_COMPILER.submit(validate_function, operation.module))
    except InvalidFunctionError as error:
        raise ApiError("invalid_function", str(error)) from error
    _check_name("name", operation.name)
    return records.RegisterFunction(operation.name, binary)


def _convert_forced(operation: api.ForcibleOperation, token: Token, scales: Scales) -> records.Forced:
    check_role(token, "treasury" if isinstance(operation, api.Reversal) else "administrator")
    record = _convert_operation(msgspec.structs.replace(operation, force=False), scales)
    assert isinstance(record, records.ForcibleOperation)
    return records.Forced(record)


def _convert_operation(operation: api.Operation, scales: Scales) -> records.Operation:
    fields: dict[str, Any] = msgspec.structs.asdict(operation)
    if fields.pop("force", False):
        raise ApiError("invalid_request", "force: not allowed in a chain; submit the forced operation by itself")
    if fields.get("amount") is not None:
        if fields["asset"] is None:
            raise ApiError("invalid_request", "asset: missing; give the hold's asset with the amount")
        fields["amount"] = parse_amount(fields["amount"], fields["asset"], scales)
    if "arguments" in fields:
        fields["arguments"] = tuple(map(_parse_argument, fields["arguments"]))
    if "operations" in fields:
        fields["operations"] = tuple(_convert_operation(each, scales) for each in fields["operations"])
    if isinstance(operation, api.DefineAsset) and not is_valid_name(operation.asset, SYMBOL_PATTERN):
        _check_name("asset", operation.asset)
    for field in _NEW_NAMES[type(operation)]:
        _check_name(field, fields[field])
    return _RECORDS[type(operation).__name__](**fields)


def parse_amount(text: str, asset: str, scales: Scales) -> Amount:
    """Convert decimal text to a positive number of minor units. Raise ApiError instead of rounding."""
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
    if not 1 <= units <= MAX_AMOUNT:
        allowed = b" to ".join(decimal_text(bound, scale) for bound in (1, MAX_AMOUNT)).decode()
        raise ApiError("invalid_amount", f"amount {text} is out of range; allowed: {allowed}")
    return pack_amount(units)


def _parse_argument(text: str) -> Amount:
    if not _INTEGER.fullmatch(text) or abs(value := int(text)) > MAX_AMOUNT:
        raise ApiError("invalid_amount", f"argument {reprlib.repr(text)} is not a 128-bit integer; use minor units")
    return pack_amount(value)


def _check_name(field: str, name: str) -> None:
    if not is_valid_name(name):
        allowed = "1 to 64 of A-Z a-z 0-9 _ . : - beginning with a letter or digit"
        raise ApiError("invalid_name", f"{field} {reprlib.repr(name)} is not allowed; allowed: {allowed}")
