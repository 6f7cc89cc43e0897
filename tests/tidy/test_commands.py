"""The commands and options in the guides, the errors, the help and the console are those that `ordinal` has."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from docs.generators.cli_page import walk_commands
from tests.tidy.sources import list_files, modules, tree

COMMANDS = dict(walk_commands())
_VALUE = "VALUE"
"""Stands for a quoted text, and for a field of an f-string."""
_OTHER_USES = "for|in|of|token"
"""The words that follow `ordinal` where it is not the program."""
_COMMAND = re.compile(rf"(?<!from )(?<![\w-])(?<!-[uR] )ordinal (?!(?:{_OTHER_USES}) )([a-z][^`\n;|&<>#()]*)")
_OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*")
_QUOTED = re.compile(r""" "[^"\n]*" | (?<!\w)'[^'\n]*' """, re.VERBOSE)
_CONFIG = re.compile(rf".*\.toml|\[?CONFIG\]?|{_VALUE}")
_BLOCK = re.compile(r"```(\w*)\n(.*?)```", re.DOTALL)


def list_options(command: Any) -> dict[str, Any]:
    options = (it for it in command.params if it.param_type_name == "option")
    return {name: option for option in options for name in (*option.opts, *option.secondary_opts)}


def find_problem(line: str, is_complete: bool) -> str:
    """Return what is wrong with the words after `ordinal`, or "". Unless `is_complete`, prose may follow them."""
    words = [word.rstrip(".,:\"'") or word for word in line.split()]
    path = (words.pop(0),)
    while words and hasattr(COMMANDS.get(path), "commands") and not words[0].startswith("-"):
        if not _CONFIG.fullmatch(word := words.pop(0)) and word[0].islower():
            path = (*path, word)
    if path not in COMMANDS:
        return f"no command {' '.join(path)}"
    given = _OPTION.findall(line)
    if unknown := [name for name in given if name not in (*list_options(COMMANDS[path]), "--help")]:
        return f"no option {unknown[0]}"
    return find_omission(COMMANDS[path], words) if is_complete and "--help" not in given else ""


def find_omission(command: Any, words: list[str]) -> str:
    options, arguments, remaining = list_options(command), 0, iter(words)
    for word in remaining:
        if word not in options:
            arguments += 1
        elif not options[word].is_flag and next(remaining, None) is None:
            return f"{word} lacks its value"
    required = [it for it in command.params if it.required and it.name != "config"]
    missing = [it.opts[0] for it in required if it.param_type_name == "option" and not set(it.opts) & set(words)]
    missing += [it.name for it in required if it.param_type_name == "argument"][arguments:]
    return f"lacks {missing[0]}" if missing else ""


def list_problems(text: str, is_complete: bool = False) -> list[str]:
    text = text.replace("\\\n", " ")
    lines = _COMMAND.findall(_QUOTED.sub(_VALUE, text) if is_complete else text)
    return [f"ordinal {line}: {problem}" for line in lines if (problem := find_problem(line, is_complete))]


def render(node: ast.AST) -> str:
    if isinstance(node, ast.JoinedStr):
        return "".join(map(render, node.values))
    return str(node.value) if isinstance(node, ast.Constant) else _VALUE


@cache
def list_texts(path: Path) -> list[str]:
    """Return the strings of a module, and the command that each call of `format_command` gives with all its options."""

    def walk(node: ast.AST) -> Iterator[str]:
        if isinstance(node, ast.JoinedStr | ast.Constant):
            yield render(node)
        elif isinstance(node, ast.Call) and getattr(node.func, "id", "") == "format_command":
            command, *arguments = map(render, node.args)
            options = "--db URL" if command.startswith("dropcopy") else "--data DIR --port-base 1"
            line = " ".join(["ordinal", command, "CONFIG", *arguments, options])
            # Only the local engine recommends these, and only a cluster's processes add a port base.
            yield line.removesuffix(" --port-base 1") if re.search("accept-loss|fill-disk", line) else line
        for child in ast.iter_child_nodes(node):
            yield from walk(child)

    return list(walk(tree(path)))


@pytest.mark.parametrize(
    ("line", "problem"),
    [
        ("ledger venue.toml withdraw ACME 25 USD --ref wire-1", ""),
        ("ledger withdraw ACME 25 USD --reference wire-1", "no option --reference"),
        ("ledger withdraw ACME 25 USD --ref", "--ref lacks its value"),
        ("admin instrument stop ALFA", "no command admin instrument stop"),
        ("admin activate matcher sym-1 --why TEXT", "lacks --version"),
        ("dropcopy status --db URL", "lacks file"),
    ],
)
def test_a_wrong_command_is_found(line: str, problem: str) -> None:
    assert find_problem(line, is_complete=True) == problem


def test_the_guides_have_valid_commands() -> None:
    problems = []
    for path in list_files("*.md"):
        text = path.read_text()
        spans = [("", code) for code in re.findall(r"`([^`]+)`", _BLOCK.sub("", text).replace("\n", " "))]
        for language, code in (*_BLOCK.findall(text), *spans):
            problems += (f"{path.name}: {it}" for it in list_problems(code, is_complete=language == "sh"))
    assert problems == []


def test_errors_and_help_have_valid_commands() -> None:
    texts = (text for path in modules().values() for text in list_texts(path))
    assert [problem for text in texts for problem in list_problems(text)] == []


def test_errors_and_help_name_only_options_that_exist() -> None:
    named = {name for path in modules().values() for text in list_texts(path) for name in _OPTION.findall(text)}
    known = {name for command in COMMANDS.values() for name in list_options(command)}
    of_nats = {"--config", "--log"}
    of_compilers = {"--crate-type", "--export", "--import-memory", "--no-entry", "--strip-all"}
    of_pip = {"--constraint", "--python"}
    assert named - known - of_nats - of_compilers - of_pip == {"--help"}


def test_the_console_and_the_shipped_files_have_valid_commands() -> None:
    patterns = "ordinal/*.js", "ordinal/*.toml", "config/*.toml", "*/alerts.yml", "examples/*.py", "docker-*.yml"
    files = (path for pattern in patterns for path in list_files(pattern) if not path.match("*.min.js"))
    assert [problem for path in files for problem in list_problems(path.read_text())] == []
