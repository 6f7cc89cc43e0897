"""The help of every command, and the conventions that all commands share."""

import re
from pathlib import Path

import pytest

from docs.generators.cli_page import walk_commands
from ordinal.cli import audit_command, health_command, venue_command
from ordinal.cli.app import run_command

COMMANDS = {" ".join(words): command for words, command in walk_commands()}


@pytest.fixture(autouse=True)
def no_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("name", COMMANDS)
def test_help_needs_no_config(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    words = name.split()
    module = {"run": venue_command, "health": health_command, "audit": audit_command}.get(name)
    run = run_command if module is None else module.run_command
    assert run([*words, "--help"]) == 0
    text = " ".join(capsys.readouterr().out.split())
    assert f" {words[-1]} [OPTIONS]" in text
    assert "<bool>" not in text
    assert hasattr(COMMANDS[name], "commands") or f"Example: ordinal {words[0]}" in text


def test_commands_are_grouped_by_reader(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command(["--help"]) == 0
    text = capsys.readouterr().out
    assert re.findall(r"─ (\w[\w ]*) ─", text) == [
        "Options",
        "For newcomers",
        "For members",
        "For operators",
        "For support and compliance",
    ]
    assert "<bool>" not in text


@pytest.mark.parametrize("synonym", ["--date", "--begin-string", "--who"])
def test_an_idea_has_one_option_name(synonym: str) -> None:
    assert [name for name, command in COMMANDS.items() if any(synonym in it.opts for it in command.params)] == []


def test_an_invalid_choice_names_the_choices(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command(["admin", "kill", "all"]) == 2
    error = capsys.readouterr().err
    assert "Value error" not in error
    assert "'session', 'participant', 'venue'" in error
