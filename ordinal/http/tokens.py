"""Bearer tokens (RFC 6750) and their roles.

A token has 256 random bits, so it cannot be guessed from its SHA-256 hash, and no slow password hash is needed.
"""

import base64
import hashlib
import secrets
from collections.abc import Mapping
from contextlib import suppress

from exchange.records.trading.entities import Token, TokenRole
from ordinal.api.errors import ApiError

DEMO = "demo"
"""The published token and password of the example configs."""
DEMO_MEMBERS = ("acme", "bolt")
"""The published member tokens of the demo."""

SUBPROTOCOL = "ordinal"
"""The WebSocket subprotocol that the server selects. A client offers it together with `bearer.SECRET`.

The server must select one of the offered subprotocols, and should not echo the secret.
"""
_BEARER_SUBPROTOCOL = "bearer."

Tokens = Mapping[str, Token]
"""The valid tokens, by the hash of their secrets."""


def generate_token() -> str:
    """Return a new secret token. Its prefix lets secret scanners recognize it."""
    return f"ordinal_{secrets.token_urlsafe(32)}"


def derive_token(seed: str) -> str:
    """Derive a token from `seed`. It looks like a generated token, and is as hard to guess as the seed."""
    digest = hashlib.sha256(f"ordinal token {seed}".encode()).digest()
    return f"ordinal_{base64.urlsafe_b64encode(digest).decode().rstrip('=')}"


def hash_token(token: str) -> str:
    """Return the hexadecimal SHA-256 hash that the log and the credentials file store."""
    return hashlib.sha256(token.encode(errors="surrogateescape")).hexdigest()


def read_secret(authorization: str) -> str:
    """Return the secret in an Authorization header."""
    return authorization.partition(" ")[2].strip()


def read_handshake_secret(headers: Mapping[str, str]) -> str:
    """Return the secret in a WebSocket handshake, or an empty string.

    A browser cannot set Authorization there, and a proxy would log a secret in the URL. So a client may instead offer
    the subprotocol `bearer.SECRET`, with the secret in base64url without padding.
    """
    for offered in map(str.strip, headers.get("Sec-WebSocket-Protocol", "").split(",")):
        if offered.startswith(_BEARER_SUBPROTOCOL):
            with suppress(ValueError):
                return base64.urlsafe_b64decode(offered.removeprefix(_BEARER_SUBPROTOCOL) + "==").decode().strip()
    return read_secret(headers.get("Authorization", ""))


def authenticate(tokens: Tokens | None, authorization: str) -> Token:
    """Return the token of an Authorization header. Raise ApiError if there is none, or `tokens` are not known yet."""
    if tokens is None:
        raise ApiError("not_ready", "the tokens have not been read from the log yet; retry, or see /health/ready")
    is_bearer = authorization.partition(" ")[0].lower() == "bearer"
    # No timing attack is possible: the lookup's duration depends only on the hash, which reveals nothing about a token.
    token = tokens.get(hash_token(read_secret(authorization))) if is_bearer else None
    if token is None:
        raise ApiError("unauthorized", "missing or unknown token; send the header `Authorization: Bearer TOKEN`")
    return token


def name_holder(token: Token) -> str:
    """Return the name of the token holder, under which shared resources count a token.

    All tokens of one member have the same holder.
    """
    accounts = token.readable_accounts or ()
    return f"member {accounts[0]}" if len(accounts) == 1 else f"token {token.name}"


def check_role(token: Token, needed: TokenRole) -> None:
    """Raise ApiError unless the token has this role.

    Administrator includes every role, and every role except onboarding includes viewer.
    """
    is_included = needed == "viewer" and token.role != "onboarding"
    if not is_included and token.role not in (needed, "administrator"):
        raise ApiError("forbidden", f"token {token.name} has the role {token.role}; this needs the role {needed}")


def check_account(token: Token, account: str | None) -> None:
    """Raise ApiError unless the token may read this account. None stands for the whole ledger."""
    if (readable := token.readable_accounts) is not None and account not in readable:
        raise ApiError("forbidden", f"token {token.name} may read only these accounts: {', '.join(readable)}")
