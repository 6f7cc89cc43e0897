"""The files of a game. They are in the venue's data directory, and private, because they have the results."""

from pathlib import Path

import msgspec

from exchange.runtime.files import path_exists, write_private_file
from ordinal.admin.entities.joining import generate_code
from ordinal.config.loader import default_credentials_file
from ordinal.game.case import CURRENCY, Case, parse_case
from ordinal.game.messages import Results
from ordinal.game.results import format_csv
from ordinal.game.state import GameRecord
from ordinal.http.tokens import generate_token, hash_token

TEACHER = "teacher"
"""The name of the teacher's token."""

_CODE_LENGTH = 6
_CONFIG = f"""\
# Written by `ordinal game` at every start, for commands such as `ordinal audit`. Changes are lost.
[venue]
name = "game"
layout = "single"
trial = true
accept_clock = true
require_credit_check = true
self_trade_prevention = "cancel_newest"

[[asset]]
name = "{CURRENCY}"
scale = 2
"""


class Access(msgspec.Struct, frozen=True):
    """The secrets that stay the same for as long as the directory exists, so that links survive a restart."""

    teacher_token: str
    join_code: str


class GameDirectory:
    """Reads and writes a game's files. Each write is atomic and durable. The methods raise OSError."""

    def __init__(self, data_dir: Path) -> None:
        self.config = data_dir / "game.toml"
        self._files = data_dir / "game"

    @property
    def has_game(self) -> bool:
        """Whether `ordinal game` has used this directory."""
        return path_exists(self._files / "access.json")

    def prepare(self, case: Case) -> None:
        """Write the venue's config, and store the case that the next game will have."""
        if not self.has_game:
            self._write("access.json", Access(generate_token(), generate_code(_CODE_LENGTH)))
        token_hash = hash_token(self.read_access().teacher_token)
        credentials = f'[tokens.{TEACHER}]\nrole = "administrator"\nsha256 = "{token_hash}"\n'
        write_private_file(default_credentials_file(self.config), credentials)
        write_private_file(self.config, _CONFIG)
        write_private_file(self._files / "next-case.toml", case.source)

    def read_access(self) -> Access:
        """Return the teacher's token and the join code."""
        return msgspec.json.decode((self._files / "access.json").read_bytes(), type=Access)

    def read_next_case(self) -> Case:
        """Return the case that the latest `ordinal game` was given."""
        return parse_case((self._files / "next-case.toml").read_bytes().decode())

    def read_record(self) -> GameRecord | None:
        """Return the current game, or None before the first."""
        return self._read("state.json", GameRecord)

    def write_record(self, record: GameRecord) -> None:
        """Store the current game."""
        self._write("state.json", record)

    def read_results(self, game: int) -> Results | None:
        """Return the stored results of a game, if it has any."""
        return self._read(f"results-{game}.json", Results)

    def write_results(self, results: Results) -> None:
        """Store a game's results, also as a CSV file for the teacher."""
        self._write(f"results-{results.game}.json", results)
        write_private_file(self._files / f"results-{results.game}.csv", format_csv(results))

    def _read[Stored](self, name: str, schema: type[Stored]) -> Stored | None:
        try:
            return msgspec.json.decode((self._files / name).read_bytes(), type=schema)
        except FileNotFoundError:
            return None

    def _write(self, name: str, value: object) -> None:
        write_private_file(self._files / name, msgspec.json.encode(value).decode())
