"""Adds credentials, the profile's fields and a signature to the recorder's Logons, and masks those secrets in text."""

import re
import runpy
from collections.abc import Callable, Mapping
from pathlib import Path

from gateway.fix.codec.fields import SOH, Fields, encode_fields
from gateway.fix.dictionary.tags import CREDENTIAL_TAGS, DATA_TAGS, HEADER_TAGS, Tag
from ordinal.api.addresses import is_loopback
from ordinal.dropcopy.config import SESSION_TAGS, DropCopyConfig, encode_values
from ordinal.dropcopy.errors import IngestionError, InvalidInputError, reason_of

_HOOK_FUNCTION = "sign_logon"
_MIN_SIGNATURE_BYTES = 8
"""The minimum length at which a value from the Logon hook is masked. Shorter ones, such as lengths, are not secret."""
_ECHOED_FIELD = re.compile(rb"(\x01(?:58|96|355|554|925)=)([^\x01]*)")
_LENGTH_TAGS = {data: length for length, data in DATA_TAGS.items()}

_Hook = Callable[[dict[int, str], str], object]


class LogonHookError(IngestionError):
    """The profile's Logon hook failed. The message contains no secret."""


class LogonBuilder:
    """Holds the secrets of one session.

    Raises InvalidInputError if one is missing or would cross a network in plain text, or if the hook cannot be loaded.
    """

    def __init__(self, config: DropCopyConfig) -> None:
        source, profile = config.source, config.profile
        password, self._secret = source.read_password() or "", source.read_signing_secret()
        credentials = {Tag.USERNAME: (source.username or "").encode(), Tag.PASSWORD: password.encode()}
        self._fields = credentials | encode_values(profile.logon_fields)
        # the FIX session adds this flag, because it resets its numbers too
        self._fields.pop(Tag.RESET_SEQ_NUM_FLAG, None)
        # Also mask the forms in which an error message may quote the secret: escaped, or one line of it.
        variants = self._secret, repr(self._secret)[1:-1], *self._secret.splitlines()
        secrets = password, profile.logon_fields.get(int(Tag.RAW_DATA)), *variants
        self._secrets = [secret.encode() for secret in secrets if secret]
        self._signatures: list[bytes] = []
        self._hook = _load_hook(profile.logon_hook) if profile.logon_hook else None
        # A hook may return a password, or a signature that can be replayed.
        has_secret = self._hook or any(self._fields.get(tag) for tag in CREDENTIAL_TAGS - {Tag.USERNAME})
        if has_secret and source.tls is None and not source.plain_tcp and not is_loopback(source.connect.host):
            problem = f'"{source.connect}" is not allowed with plain TCP, which would expose the password'
            allowed = "a table [source.tls], a loopback address, or source.plain_tcp = true (--plain-tcp)"
            raise InvalidInputError(f"source.connect: {problem}; allowed: {allowed}")

    def complete(self, logon: Fields) -> bytes:
        """Return the encoded fields to add to a Logon. Raise LogonHookError if the hook fails."""
        fields = self._fields
        if self._hook:
            signed = self._run_hook(self._hook, logon | fields)
            self._signatures = [value for value in signed.values() if len(value) >= _MIN_SIGNATURE_BYTES]
            fields = fields | signed
        encoded = b""
        for tag in sorted(fields, key=lambda tag: tag not in HEADER_TAGS):
            if tag in _LENGTH_TAGS:
                encoded += encode_fields((_LENGTH_TAGS[tag], len(fields[tag])))
            if tag not in DATA_TAGS:
                encoded += encode_fields((tag, fields[tag]))
        return encoded

    def mask(self, text: bytes) -> bytes:
        """Replace the password, the signing secret and the last signature with asterisks."""
        return _hide(text, self._signatures + self._secrets)

    def mask_frame(self, frame: bytes) -> bytes:
        """Mask the secrets that some venues echo in a Logon, Logout or reject."""
        return _ECHOED_FIELD.sub(lambda field: field[1] + self.mask(field[2]), _hide(frame, self._signatures))

    def _run_hook(self, hook: _Hook, logon: Fields) -> Fields:
        try:
            result = hook({int(tag): value.decode() for tag, value in logon.items() if value}, self._secret)
            return _check_result(result)
        except (Exception, SystemExit) as error:
            text = self.mask(reason_of(error).encode(errors="replace")).decode(errors="replace")
            # The original traceback could show a secret.
            raise LogonHookError(
                f"profile.logon_hook failed with {type(error).__name__}: {text!a}; correct it and restart the recorder"
            ) from None


def _hide(text: bytes, secrets: list[bytes]) -> bytes:
    for secret in sorted(secrets, key=len, reverse=True):
        text = text.replace(secret, b"*" * len(secret))
    return text


def _load_hook(file: Path) -> _Hook:
    allowed = f"allowed: a Python file that defines {_HOOK_FUNCTION}(logon, secret)"
    try:
        hook: _Hook | None = runpy.run_path(str(file)).get(_HOOK_FUNCTION)
    except (Exception, SystemExit) as error:
        raise InvalidInputError(f"profile.logon_hook: cannot load {file}: {reason_of(error)}; {allowed}") from None
    if not callable(hook):
        raise InvalidInputError(f"profile.logon_hook: {file} has no function {_HOOK_FUNCTION}; {allowed}")
    return hook


def _check_result(result: object) -> Fields:
    if not isinstance(result, Mapping):
        raise TypeError(f"it returned {type(result).__name__} instead of a dict of tags and values")
    fields: Fields = {}
    for key, value in result.items():
        if not str(key).isdecimal() or int(key) in SESSION_TAGS or int(key) == 0:
            raise ValueError(f"it returned {key}, which is not a tag that a hook may set")
        tag = b"%d" % int(key)
        fields[tag] = str(value).encode() if isinstance(value, str | int) else value
        if not isinstance(fields[tag], bytes) or not fields[tag] or (SOH in fields[tag] and tag not in _LENGTH_TAGS):
            raise ValueError(f"the value of tag {key} is empty, is not text, or contains SOH")
    return fields
