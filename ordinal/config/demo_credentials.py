"""Refuses the published credentials of the example configs on any port that other machines can reach.

These credentials are no secret. So there is no warning if a file that has only them is readable by all users.
"""

import sys
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import argon2

from exchange.reference.venue_state import VenueState
from exchange.runtime.files import warn_if_readable
from ordinal.api.addresses import is_loopback
from ordinal.config.entity_checks import list_names
from ordinal.config.errors import ConfigErrors
from ordinal.config.venue import Venue
from ordinal.errors import ConfigError
from ordinal.http.tokens import DEMO, DEMO_MEMBERS, hash_token

_CLUSTER_SECRET = "public-secret-of-the-local-trial-only"
_PUBLISHED_SALTS = frozenset(
    (
        "4WoIxem5N211jUdfphdfUg", "TUZwMiVp8/DYjEfUYIcu7Q", "L0BlJiv70ErLQaPIdI/1yg", "Fwytk733O+nAc/nhJAkuvQ",
        "x5EuU3KqpJFzhP6XLePvxg", "mOM4nsKEk+tpBrBPmCJN3g", "plBI4xd3TmQuEEJi44yCjA", "/UQ6Xt0orC3sjDcm75EJ4w",
        "KmAuS2uQQy3fMyeB8+/f/Q", "rLfzOfQQhlu6qd8knrPFCA", "h8wVoUP44stmMdVfLhttzA", "t3EVKj5jmEdOpzQZrjCp4g",
        "dgEy0JnCgq1uj1pvapjUNA", "U4wE9dljrZ936FQ/uOAK2g",
    )
)  # fmt: skip
"""The salts of the password hashes in `config/`. They identify a published hash without a slow verification."""
_VERIFIED_HASHES = 32
"""The most hashes with other salts that are tested against the published password. Each test is as slow as a Logon."""
_NAMED_KEYS = 5
_CLOCK_RISK = "one wrong reading of a clock would expire orders and close contracts"
_MEMBER_HASHES = frozenset(map(hash_token, DEMO_MEMBERS))


def check_demo_credentials(venue: Venue) -> None:
    """Raise ConfigError if the venue has a published password, token or secret, and uses an address beyond loopback.

    A cluster on such an address must not have `accept_clock` either. The example sets that key, and a real cluster's
    config begins as a copy of the example.
    """
    exposed = _find_exposed_host(venue)
    passwords = [f"passwords.{name}" for name in _find_demo_passwords(venue.password_hashes if exposed else {})]
    token_host, token_hashes = _find_exposed_tokens(venue)
    tokens = [f"tokens.{token.name}" for sha256, token in venue.tokens.items() if sha256 in token_hashes]
    secrets = [f"secrets.{name}" for name, secret in venue.secrets.items() if secret == _CLUSTER_SECRET]
    errors = ConfigErrors(venue.credentials_file or venue.file)
    for keys, kind, command, host in (
        (passwords, "password", "ordinal hash-password", exposed),
        (tokens, "token", "with ordinal admin token add", token_host),
        (secrets, "secret", "openssl rand -hex 32", exposed),
    ):
        if keys and host is not None:
            more = f" and {len(keys) - _NAMED_KEYS} more" if len(keys) > _NAMED_KEYS else ""
            remedy = f"replace it ({command}), use a loopback address, or pass --allow-demo-credentials"
            problem = f"the published demo {kind} is not allowed on {host}"
            errors.add(", ".join(keys[:_NAMED_KEYS]) + more, f"{problem}; {remedy}")
    errors.raise_if_any()
    if exposed and venue.nodes and venue.accept_clock:
        problem = f"true is not allowed for a cluster on {exposed}, because {_CLOCK_RISK}"
        raise ConfigError(f"{venue.file}: venue.accept_clock: {problem}; remove the key")


def warn_of_accepted_clock(venue: Venue) -> None:
    """Warn on stderr if a venue sets `accept_clock`, although it serves other machines and is not a demo."""
    if venue.accept_clock and venue.refuses_demo_credentials and _find_http_host(venue):
        remedy = "set it to false, unless the venue has only play money"
        print(f"warning: {venue.file}: venue.accept_clock: {_CLOCK_RISK}; {remedy}", file=sys.stderr)


def check_stored_credentials(venue: Venue, state: VenueState) -> None:
    """Raise ConfigError if the log has a published password or token that the venue must refuse.

    `check_demo_credentials` covers only the credentials file. The log can still have credentials that the file has
    lost.
    """
    host, token_hashes = _find_exposed_tokens(venue)
    if not venue.refuses_demo_credentials or host is None:
        return
    hashes = {name: it.password_hash for name, it in state.sessions.items()} if _find_exposed_host(venue) else {}
    unchecked = {name: text for name, text in hashes.items() if text != venue.password_hashes.get(name)}
    keys = [f"session[{name}]" for name in _find_demo_passwords(unchecked)]
    keys += (f"token[{name}]" for name, it in state.tokens.items() if it.token_hash in token_hashes)
    if keys:
        problem = f"the log has the published demo password or token, which is not allowed on {host}"
        remedy = "start on a loopback address and change it, or pass --allow-demo-credentials"
        raise ConfigError(f"{venue.file}: {list_names(keys)}: {problem}; {remedy}")


def warn_of_readable_secrets(venue: Venue) -> None:
    """Warn on stderr about each of the venue's files that holds a real secret and is world-readable."""
    if venue.credentials_file is not None and (
        any(_PUBLISHED_SALTS.isdisjoint(text.split("$")) for text in venue.password_hashes.values())
        or set(venue.tokens) - _MEMBER_HASHES - {hash_token(DEMO)}
        or set(venue.secrets.values()) - {_CLUSTER_SECRET}
    ):
        warn_if_readable(venue.credentials_file, "credentials")
    if venue.bots is not None and venue.bots.password != DEMO:
        warn_if_readable(venue.file, "bots.password")
    for key in dict.fromkeys(table.key for table in (venue.tls, venue.jetstream) if table is not None):
        if key is not None:
            warn_if_readable(Path(key), "a private key")


def find_guarded_host(venue: Venue) -> str | None:
    """Return an address beyond loopback on which the venue refuses the published credentials, if there is one."""
    return _find_exposed_host(venue) if venue.refuses_demo_credentials else None


def find_demo_password(venue: Venue) -> str | None:
    """Return the published password, or None if the venue refuses it."""
    return DEMO if find_guarded_host(venue) is None else None


def _find_exposed_host(venue: Venue) -> str | None:
    hosts = [venue.host, *(node.host for node in venue.nodes.values())]
    if venue.jetstream is not None:
        hosts += [url.partition("://")[2].rpartition(":")[0].strip("[]") for url in venue.jetstream.servers]
    return next((host for host in hosts if host and not is_loopback(host)), None)


def _find_exposed_tokens(venue: Venue) -> tuple[str | None, frozenset[str]]:
    """Return a non-loopback HTTP host, if any, and the hashes of the published tokens that would work there."""
    host = _find_http_host(venue)
    if host is None and venue.public_host and not is_loopback(venue.public_host):
        return f"{venue.public_host} (venue.public_host)", _MEMBER_HASHES
    return host, _MEMBER_HASHES | {hash_token(DEMO)}


def _find_http_host(venue: Venue) -> str | None:
    """Return a non-loopback host under which the HTTP ports can be reached, if any.

    The names in `http_hosts` and `public_url` count too, because a reverse proxy can expose a loopback port.
    """
    keys = dict.fromkeys(venue.http_hosts, "http_hosts") | {venue.public_name: "public_url"}
    proxied = (f"{host} (venue.{key})" for host, key in keys.items() if host and not is_loopback(host))
    return _find_exposed_host(venue) or next(proxied, None)


def _find_demo_passwords(hashes: Mapping[str, str]) -> list[str]:
    """Return the sessions that are found to have the published password."""
    distinct = dict.fromkeys(filter(None, hashes.values()))
    found = {text for text in distinct if not _PUBLISHED_SALTS.isdisjoint(text.split("$"))}
    others = [text for text in distinct if text not in found]
    # Too many to test them all. The oldest and the newest entries are the likeliest to be left over from a trial.
    if len(others) > _VERIFIED_HASHES:
        others = others[: _VERIFIED_HASHES // 2] + others[-_VERIFIED_HASHES // 2 :]
    with ThreadPoolExecutor(2) as pool:
        found.update(text for text, is_demo in zip(others, pool.map(_is_demo_hash, others), strict=True) if is_demo)
    return [name for name, text in hashes.items() if text in found]


def _is_demo_hash(text: str) -> bool:
    try:
        return argon2.PasswordHasher().verify(text, DEMO)
    except argon2.exceptions.VerificationError, ValueError:
        return False
