"""Exchanges the single-use code in the banner's link for a token of the console."""

import os
from contextlib import suppress
from functools import partial

from exchange.records.trading.entities import Token
from exchange.runtime.operating_system import name_unix_user
from ordinal.admin.service import OperatorService
from ordinal.api.admin_messages import TokenResult
from ordinal.api.errors import ApiError
from ordinal.api.schemas import Request
from ordinal.client.admin import AdminClient
from ordinal.config.deployment import sign_in_path
from ordinal.http.routes import ANYONE, Route
from ordinal.http.tokens import hash_token

_TOKEN = Token(name="sign-in", role="viewer")


class _Code(Request, frozen=True):
    code: str


async def sign_in(service: OperatorService, parameters: _Code) -> TokenResult:
    """Use up the code of the link that `ordinal run` prints, and return a new secret of the viewer token `sign-in`."""
    try:
        sign_in_path(service.data_dir, hash_token(parameters.code)).unlink()
    except FileNotFoundError:
        remedy = "create a token with `ordinal admin token add NAME`"
        raise ApiError(
            "unauthorized", f"code: the link was used already, or is of an earlier start; {remedy}"
        ) from None
    admin = AdminClient(partial(service.call, name_unix_user(os.geteuid())))
    with suppress(ApiError):  # the first sign-in has no token to revoke
        await admin.revoke_token(_TOKEN.name, why="new sign-in")
    return await admin.set_token(_TOKEN, why="sign-in link", only_new=True)


SIGN_IN_ROUTE = Route("POST", "/api/v1/sign-in", sign_in, ANYONE, in_safe_mode=True)
"""The sign-in route. Safe mode allows it, because its code is new at each start and only the operator sees it."""
