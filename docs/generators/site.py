"""Build the documentation site with Zensical, in build/site.

The pages are first copied to a temporary directory. The copy also gets the HTTP and Python references, and a page for
each file outside docs/ that a page links to, so that the site needs no repository host.

The pages use none of Zensical's own syntax, so that they stay readable on GitHub.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from docs.generators.http_pages import http_pages
from docs.generators.python_pages import python_pages

ROOT = Path(__file__).parents[2]

Navigation = list[tuple[str, "Path | Navigation"]]
"""Titles, each with the path of its page in the site or with the entries below it."""

_OUTPUT = ROOT / "build" / "site"
_GENERATORS = {Path("reference/http.md"): http_pages, Path("reference/python.md"): python_pages}
"""The overviews of the pages that only the site has. Each names them in a table, where they become links."""
_SEARCH_WORKER = ("vendor/minisearch/index.js", "search.js")
"""The scripts that replace the one with which Zensical ranks search results. The last says why."""
_PICTURES = {".png", ".svg"}
_NOT_SEARCHED = "---\nsearch:\n  exclude: true\n---\n\n"
_COLOR = re.compile(r"\x1b\[[\d;]*m")
_STRICT_TRACEBACK = re.compile(r"^Traceback .*--strict flag is set\n", re.DOTALL | re.MULTILINE)
_CODE_OR_LINK = re.compile(r'(`+).+?\1|(?:(?<=\]\()|(?<=<img src="))(?P<file>[^)#:"\s]+)(?=[#)"])', re.DOTALL)


class SiteError(Exception):
    """The site cannot be built. The message names the page at fault."""


def build_site(root: Path, output: Path) -> None:
    """Replace the directory `output` with the site of the repository at `root`."""
    settings = root / "docs" / "site"
    with tempfile.TemporaryDirectory() as directory:
        work = Path(directory)
        pages = _Pages(root.resolve(), work / "pages")
        navigation = pages.write_all()
        shutil.copytree(settings / "assets", work / "pages" / "assets")
        shutil.copy(ROOT / "ordinal" / "web" / "console" / "static" / "icon.svg", work / "pages" / "assets")
        config = (settings / "zensical.toml").read_text()
        (work / "zensical.toml").write_text(config.replace("[project]", f"[project]\nnav = {_format_toml(navigation)}"))
        command = [sys.executable, "-m", "zensical", "build", "--strict", "--config-file", f"{work}/zensical.toml"]
        built = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
        if built.returncode != 0:
            report = _COLOR.sub("", built.stdout + built.stderr)
            raise SiteError(_STRICT_TRACEBACK.sub("", report))
        (worker,) = (work / "html" / "assets" / "javascripts" / "workers").glob("search.*.js")
        worker.write_text("\n".join((settings / name).read_text() for name in _SEARCH_WORKER))
        shutil.rmtree(output, ignore_errors=True)
        shutil.copytree(work / "html", output)


def adapt_markdown(text: str) -> str:
    """Remove the backslash that GitHub needs before a pipe in a table's code. Python-Markdown would show it."""

    def adapt_row(row: re.Match[str]) -> str:
        return re.sub(r"`[^`]*`", lambda code: code[0].replace("\\|", "|"), row[0])

    return re.sub(r"^\|.*", adapt_row, text, flags=re.MULTILINE)


class _Pages:
    """Writes the site's Markdown: the pages in docs/, and everything that they link to."""

    def __init__(self, root: Path, directory: Path) -> None:
        self._root = root
        self._docs = root / "docs"
        self._index = self._docs / "README.md"
        self._directory = directory
        self._included: list[Path] = []
        self._generated: dict[str, Path] = {}
        """The path of each generated page from its overview, by title."""

    def write_all(self) -> Navigation:
        """Write the pages, and return their navigation."""
        navigation = self._read_navigation()
        for page in self._docs.rglob("*.md"):
            if page not in self._included and page.parent.name != "decisions":
                raise SiteError(f"{page.relative_to(self._root)} is not listed in docs/README.md. Add a line for it.")
        for source in self._included:  # the list grows meanwhile
            self._write(self._locate(source), self._render(source))
        return navigation

    def _read_navigation(self) -> Navigation:
        """Return a section for each heading of the index, and an entry for each list item that starts with a link."""
        entries: Navigation = [("Overview", self._include(self._index, self._index))]
        navigation: Navigation = [("Start", entries)]
        section = entries
        for line in self._index.read_text().splitlines():
            if line.startswith("## "):
                section = entries = []
                navigation.append((line.removeprefix("## "), section))
            elif line.startswith("### "):
                entries = []
                section.append((line.removeprefix("### "), entries))
            elif item := re.match(r"(?:-|\d+\.) \W*\[([^\]]+)\]\(([^)#]+)\)", line):
                page = self._include(self._docs / item[2], self._index)
                entries.append((item[1], self._write_generated(page) if page in _GENERATORS else page))
        return navigation

    def _write_generated(self, overview: Path) -> Navigation:
        entries: Navigation = [("Overview", overview)]
        for page in _GENERATORS[overview]():
            path = overview.with_suffix("") / f"{page.name}.md"
            self._write(path, page.text.encode())
            self._generated[page.title] = path.relative_to(overview.parent)
            entries.append((page.title, path))
        return entries

    def _include(self, source: Path, linked_from: Path) -> Path:
        """Make a file or a directory part of the site, and return its path there."""
        source = source.resolve()
        if not (source.exists() and source.is_relative_to(self._root)):
            page, missing = linked_from.relative_to(self._root), os.path.relpath(source, self._root)
            raise SiteError(f"{page} links to {missing}, which is not in the repository.")
        if source not in self._included:
            self._included.append(source)
        return self._locate(source)

    def _locate(self, source: Path) -> Path:
        if source.is_relative_to(self._docs):
            path = source.relative_to(self._docs)
        else:  # Zensical skips hidden files, such as .ci/run
            path = Path("repository", *(part.lstrip(".") for part in source.relative_to(self._root).parts))
        return path if source.suffix in (".md", *_PICTURES) else path.with_name(f"{path.name}.md")

    def _render(self, source: Path) -> bytes:
        if source.suffix in _PICTURES:
            return source.read_bytes()
        title = f"{_NOT_SEARCHED}# `{source.relative_to(self._root)}`\n\n"
        if source.is_dir():
            text = title + self._rewrite_links(_list_directory(source), source, source)
        elif source.suffix != ".md":
            text = f"{title}``````{source.suffix.removeprefix('.') or 'text'}\n{source.read_text()}\n``````\n"
        else:
            text = self._rewrite_links(adapt_markdown(source.read_text()), source, source.parent)
            if source.parent.name == "decisions" and source.name != "README.md":
                text = _NOT_SEARCHED + text  # their index has the titles
            elif self._locate(source) in _GENERATORS:
                for name, path in self._generated.items():
                    text = text.replace(f"\n| {name} |", f"\n| [{name}]({path}) |")
        return text.encode()

    def _rewrite_links(self, text: str, source: Path, base: Path) -> str:
        """Point the links of `source`, which are relative to `base`, to the places of their files in the site."""

        def rewrite(found: re.Match[str]) -> str:
            if found["file"] is None:
                return found[0]
            return os.path.relpath(self._include(base / found["file"], source), self._locate(source).parent)

        return _CODE_OR_LINK.sub(rewrite, text)

    def _write(self, path: Path, content: bytes) -> None:
        (self._directory / path).parent.mkdir(parents=True, exist_ok=True)
        (self._directory / path).write_bytes(content)


def _list_directory(directory: Path) -> str:
    """Return a Markdown list of a directory, with links to its programs and configs."""
    files = sorted(file for file in directory.iterdir() if not file.name.startswith((".", "__")))
    return "".join(
        f"- [`{it.name}`]({it.name})\n" if it.suffix in (".py", ".toml") else f"- `{it.name}`\n" for it in files
    )


def _format_toml(entry: Path | Navigation) -> str:
    if isinstance(entry, Path):
        return json.dumps(entry.as_posix())
    return "[" + ", ".join(f"{{ {json.dumps(title)} = {_format_toml(below)} }}" for title, below in entry) + "]"


if __name__ == "__main__":
    try:
        build_site(ROOT, _OUTPUT)
    except SiteError as error:
        sys.exit(str(error))
    print(f"Open {(_OUTPUT / 'index.html').as_uri()}")
