"""Generate docs/reference/cli.md from the commands of `ordinal`.

`Any` stands for the parser's commands and parameters, whose classes typer does not export.
"""

import inspect
from collections import Counter
from collections.abc import Iterator
from typing import Any

import typer

from ordinal.cli.app import app

_COMMON_USES = 8
"""An option that this many commands share is described only once."""
_TABLE_HEAD = "| Parameter | Meaning |\n|---|---|"

_INTRODUCTION = """\
# Command reference

This page lists every command of `ordinal`. `--help` shows the same at every level, and `ordinal --version` shows the
release. The page is generated from [`ordinal/cli/`](../../ordinal/cli/app.py) by `make docs`.

Most commands work on a venue, and find it through its config. In the venue's directory, these are the same:

```
ordinal admin venue.toml instrument halt ALFA
ordinal admin instrument halt ALFA
```

If `[CONFIG]` is omitted, it is the path in the environment variable `ORDINAL_CONFIG`, or else `venue.toml` in the
working directory. `ordinal dropcopy` has a [config of its own](../drop-copy/config.md), which must always be given.

| Exit code | Meaning |
|---|---|
| 0 | Success |
| 1 | The check failed, or the request was rejected |
| 2 | Usage error or invalid config |
| 3 | The venue cannot be reached |
| 4 | `audit` only: a range was written by [another decoder version](../internals/decoder-versions.md#audit) |"""


def walk_commands(words: tuple[str, ...] = (), command: Any = None) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield every group and command below `ordinal`, with the words that select it."""
    for name, child in getattr(command or typer.main.get_command(app), "commands", {}).items():
        yield (*words, name), child
        yield from walk_commands((*words, name), child)


def cli_page() -> str:
    """Return the text of the page."""
    commands = dict(walk_commands())
    uses = Counter(_format_row(option) for command in commands.values() for option in _select(command, "option"))
    common = [row for row, count in uses.items() if count >= _COMMON_USES]
    readers: dict[str, list[str]] = {}
    for (name, *below), command in commands.items():
        if not below:
            readers.setdefault(command.rich_help_panel, []).append(name)

    blocks = [_INTRODUCTION, "## Commands"]
    blocks.append("\n".join(f"- {reader}: {', '.join(map(_link, names))}" for reader, names in readers.items()))
    blocks += ["## Common options", "\n".join([_TABLE_HEAD, *common])]
    for names in readers.values():
        for name in names:
            for words in (words for words in commands if words[0] == name):
                blocks += _describe_command(words, commands, common)
    return "\n\n".join(blocks) + "\n"


def _link(name: str) -> str:
    return f"[`{name}`](#ordinal-{name})"


def _describe_command(words: tuple[str, ...], commands: dict[tuple[str, ...], Any], common: list[str]) -> list[str]:
    """Return the Markdown blocks of one command."""
    command = commands[words]
    usage = ["ordinal"]
    for depth, word in enumerate(words, 1):
        usage += [word, *map(_format_name, _select(commands[words[:depth]], "argument"))]
    usage.append("COMMAND" if hasattr(command, "commands") else "[OPTIONS]" if _select(command, "option") else "")
    text, _, example = inspect.cleandoc(command.help).partition("\n\nExample: ")
    own = [it for it in command.params if it.name != "config" and _format_row(it) not in common]
    rows = [_format_row(it) for it in own if it.help or it.param_type_name == "option"]
    shared = [f"`{it.opts[0]}`" for it in command.params if _format_row(it) in common]

    blocks = [f"{'##' if len(words) == 1 else '###'} ordinal {' '.join(words)}", f"`{' '.join(usage).strip()}`", text]
    if example:
        blocks.append(f"```\n{example.strip()}\n```")
    if rows:
        blocks.append("\n".join([_TABLE_HEAD, *rows]))
    if shared:
        blocks.append(f"[Common options](#common-options): {', '.join(shared)}.")
    return blocks


def _select(command: Any, kind: str) -> list[Any]:
    return [parameter for parameter in command.params if parameter.param_type_name == kind]


def _format_name(parameter: Any) -> str:
    if parameter.param_type_name == "argument":
        name = str(parameter.metavar) if parameter.required else f"[{parameter.metavar}]"
        return name if parameter.nargs == 1 else f"{name}..."
    if parameter.is_flag:
        return " / ".join([*parameter.opts, *parameter.secondary_opts])
    return f"{parameter.opts[0]} {parameter.metavar or 'VALUE'}"


def _format_row(parameter: Any) -> str:
    sentences = [parameter.help or ""]
    if parameter.param_type_name == "option":
        if choices := parameter.type_descriptor.choices:
            sentences.append(f"One of {', '.join(f'`{choice}`' for choice in choices)}.")
        if parameter.required:
            sentences.append("Required.")
        elif parameter.default is True:
            sentences.append("On by default.")
        elif parameter.default and not parameter.is_flag:
            sentences.append(f"Default: `{parameter.default}`.")
        if parameter.envvar:
            sentences.append(f"Environment variable: `{parameter.envvar}`.")
    meaning = " ".join(sentences).strip().replace("|", "\\|").replace("<", "&lt;")
    return f"| `{_format_name(parameter)}` | {meaning} |"


if __name__ == "__main__":
    print(cli_page(), end="")
