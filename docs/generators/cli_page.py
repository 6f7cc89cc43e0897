"""Generate docs/reference/cli.md from the commands of `ordinal`.

`Any` stands for the parser's commands and parameters, whose classes typer does not export.
"""

import inspect
from collections import Counter
from collections.abc import Iterator
from itertools import chain
from typing import Any

import typer

from ordinal.cli.app import app

_SHARED_USES = 3
"""A parameter that this many commands of a group share is described only once, at the head of the group."""
_USUAL_SHARE = 0.7
"""If this share of the commands has a parameter, those without it are the ones that mention it."""
_TABLE_HEAD = "| Parameter | Meaning |\n|---|---|"

_INTRODUCTION = """\
# Command reference

This page lists every command of `ordinal`. `--help` shows the same at every level, and `ordinal --version` shows the
release. The page is generated from [`ordinal/cli/`](../../ordinal/cli/app.py) by `make docs`.

Most commands work on a venue, and find it through its config. In the venue's directory, these are the same:

```sh
ordinal admin venue.toml instrument halt ALFA
ordinal admin instrument halt ALFA
```

If `[CONFIG]` is omitted, it is the path in the environment variable `ORDINAL_CONFIG`, or else `venue.toml` in the
working directory. `ordinal dropcopy` has a [config of its own](../drop-copy/config.md), which must always be given.

The lists of `ordinal admin`, such as `session list` and `orders`, are tables on a terminal. A table omits a field
that has its default in every row, and puts the fields that do not fit below their rows. In a pipe,
each item is one line of `key=value` pairs.

A command that prints only part of the data says so on stderr, also with `--json`, and names the option that gives
everything, such as `--all`.

| Exit code | Meaning |
|---|---|
| 0 | Success |
| 1 | The check failed, or the request was rejected |
| 2 | Usage error or invalid config |
| 3 | The venue cannot be reached |
| 4 | Not proved: see [`audit`](../internals/decoder-versions.md#audit) and [`backup`](../venue/troubleshooting.md) |"""


def walk_commands(words: tuple[str, ...] = (), command: Any = None) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield every group and command below `ordinal`, with the words that select it."""
    for name, child in getattr(command or typer.main.get_command(app), "commands", {}).items():
        yield (*words, name), child
        yield from walk_commands((*words, name), child)


def cli_page() -> str:
    """Return the text of the page."""
    commands = dict(walk_commands())
    readers: dict[str, list[str]] = {}
    for (name, *below), command in commands.items():
        if not below:
            readers.setdefault(command.rich_help_panel, []).append(name)
    common = _Shared([command for words, command in commands.items() if len(words) == 1], "common-options")

    blocks = [_INTRODUCTION, "## Commands"]
    blocks.append("\n".join(f"- {reader}: {', '.join(map(_link, names))}" for reader, names in readers.items()))
    blocks += ["## Common options", *common.describe()]
    for name in chain.from_iterable(readers.values()):
        blocks += _describe_command((name,), commands, common)
        if _is_group(commands[(name,)]):
            group = {words: command for words, command in commands.items() if words[0] == name and words[1:]}
            shared = _Shared(list(group.values()), f"ordinal-{name}")
            blocks += shared.describe()
            for words in group:
                blocks += _describe_command(words, commands, shared)
    return "\n\n".join(blocks) + "\n"


class _Shared:
    """The parameters that several commands have in common. They are described under the heading `anchor`."""

    def __init__(self, commands: list[Any], anchor: str) -> None:
        self._anchor = anchor
        leaves = [command for command in commands if not _is_group(command)]
        uses = Counter((it.opts[0], _format_row(it)) for command in leaves for it in _list_described(command))
        # If a name has several meanings, the commands with a rarer one describe it themselves.
        by_name = {name: row for (name, row), count in reversed(uses.most_common()) if count >= _SHARED_USES}
        self.rows = [row for name, row in uses if by_name.get(name) == row]
        self._usual = {
            name: row for name, row in uses if row in self.rows and uses[name, row] >= _USUAL_SHARE * len(leaves)
        }
        self._occasional = [row for row in self.rows if row not in self._usual.values()]

    def describe(self) -> Iterator[str]:
        if self._usual:
            yield "Each command of this group takes these, unless it says otherwise:"
            yield "\n".join([_TABLE_HEAD, *self._usual.values()])
        if self._occasional:
            yield "These apply to the commands that name them:"
            yield "\n".join([_TABLE_HEAD, *self._occasional])

    def compare(self, command: Any) -> Iterator[str]:
        """Yield sentences that say how the shared options of a command differ from the usual ones."""
        if added := [f"`{it.opts[0]}`" for it in _select(command, "option") if _format_row(it) in self._occasional]:
            yield f"[Also takes](#{self._anchor}) {', '.join(added)}."
        own = {it.opts[0] for it in command.params}
        if lacking := [f"`{name}`" for name in self._usual if name not in own and name.startswith("--")]:
            yield f"Does not take {', '.join(lacking)}."


def _link(name: str) -> str:
    return f"[`{name}`](#ordinal-{name})"


def _describe_command(words: tuple[str, ...], commands: dict[tuple[str, ...], Any], shared: _Shared) -> list[str]:
    """Return the Markdown blocks of one command."""
    command = commands[words]
    usage = ["ordinal"]
    for depth, word in enumerate(words, 1):
        usage += [word, *map(_format_name, _select(commands[words[:depth]], "argument"))]
    if _is_group(command):
        usage.append("COMMAND")
    text, _, example = inspect.cleandoc(command.help).partition("\n\nExample: ")

    blocks = [f"{'##' if len(words) == 1 else '###'} ordinal {' '.join(words)}"]
    if usage[1:] != list(words):
        blocks.append(f"`{' '.join(usage)}`")
    blocks.append(text)
    if example:
        blocks.append(f"```sh\n{example.strip()}\n```")
    if rows := [row for row in map(_format_row, _list_described(command)) if row not in shared.rows]:
        blocks.append("\n".join([_TABLE_HEAD, *rows]))
    return blocks if _is_group(command) else [*blocks, *shared.compare(command)]


def _is_group(command: Any) -> bool:
    return hasattr(command, "commands")


def _list_described(command: Any) -> list[Any]:
    """Return the parameters that need a row. The introduction describes the venue's config."""
    return [it for it in command.params if it.name != "config" and (it.help or it.param_type_name == "option")]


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
