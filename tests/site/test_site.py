"""The documentation site: it has every page, searches without a network, and is not built with a broken link."""

import html
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from markdown import Markdown
from markdown_it import MarkdownIt
from playwright.async_api import Page, async_playwright, expect

from docs.generators.site import SiteError, adapt_markdown, build_site
from tests.kit.browser import FLAGS, find_chromium, watch_page
from tests.tidy.sources import ROOT, list_files

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("site")
    build_site(ROOT, directory)
    return directory


async def search(page: Page, words: str, result: str) -> None:
    """Search for `words`, and open the first result that has the text `result`."""
    await page.locator(".md-search__button").click()
    await page.get_by_role("combobox").fill(words)
    await page.get_by_role("option").filter(has_text=result).first.click()


async def test_a_reader_searches_from_the_disk_without_a_network(site: Path) -> None:
    problems: list[str] = []
    requests: list[str] = []
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=find_chromium(), args=FLAGS)
        page = await browser.new_page(offline=True)
        watch_page(page, problems, problems)
        page.on("request", lambda request: requests.append(request.url))
        await page.goto((site / "index.html").as_uri())

        await search(page, "teacher", "Run a class")
        await expect(page.locator("article mark").first).to_have_text(re.compile("teacher", re.IGNORECASE))
        await search(page, "kill switch", "Run a venue")
        await expect(page).to_have_url(re.compile(r"/venue/.*#.*kill-switch"))
        await search(page, "POST /api/v1/orders", "Member API")
        await expect(page).to_have_url(re.compile(r"/reference/http/member\.html.*#post-apiv1orders"))
        fields = page.locator("#post-apiv1orders ~ table, #post-apiv1orders ~ div table").first
        await expect(fields.get_by_role("row").nth(3)).to_have_text('side "buy" or "sell"')

        await page.locator(".md-search__button").click()
        await page.get_by_role("combobox").fill("order")
        await expect(results := page.get_by_role("option")).to_have_count(10)
        await results.last.scroll_into_view_if_needed()
        await expect(results.nth(10)).to_be_attached()
        await browser.close()
    assert [problem for problem in problems if not problem.startswith("Autofocus")] == []
    assert [url for url in requests if not url.startswith(site.as_uri())] == []


def list_addresses(page: Path) -> Iterator[str]:
    """Yield what a page loads, and the links in its text that stay in the site."""
    text = page.read_text()
    yield from re.findall(r'<(?:img|script|link)\b[^>]* (?:src|href)="([^"]+)"', text)
    yield from re.findall(r'<a [^>]*href="([^":#]+)["#]', text.partition("<article")[2])


def test_the_site_has_every_file_that_its_pages_refer_to(site: Path) -> None:
    pages = [page for page in site.rglob("*.html") if page.name != "404.html"]
    assert [(page, it) for page in pages for it in set(list_addresses(page)) if not (page.parent / it).exists()] == []
    assert "Report" in (site / "repository" / "SECURITY.html").read_text()
    assert (site / "repository" / "examples" / "market_maker.py.html").exists()
    apis = re.findall(r'<td><a href="http/(\w+)\.html"', (site / "reference" / "http.html").read_text())
    assert sorted(apis) == sorted(page.stem for page in (site / "reference" / "http").iterdir())
    assert apis == ["public", "member", "operator", "sandbox", "game", "ledger"]
    clients = re.findall(r'<td><a href="python/(\w+)\.html"', (site / "reference" / "python.html").read_text())
    assert clients == ["member", "operator", "ledger", "testing"]
    assert '"decisions/0' not in (site / "search.json").read_text()


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """A repository whose index lists one page."""
    shutil.copytree(ROOT / "docs" / "site", tmp_path / "docs" / "site")
    (tmp_path / "docs" / "README.md").write_text("# Index\n\n- [Guide](guide.md)\n")
    (tmp_path / "docs" / "guide.md").write_text("# Guide\n")
    (tmp_path / "SECURITY.md").write_text("# Security\n")
    return tmp_path


SEARCHES = {
    "How do I deposit money?": "take-a-deposit",
    "api key": "tokens",
    "leaderbord": "publish-a-leaderboard",
    "kuber": "kubernetes",
}
"""A question, an everyday word, a typing error and an unfinished word, and the section that each must find first."""


async def test_a_newcomers_words_find_their_sections(repository: Path) -> None:
    headings = "Take a deposit", "Tokens", "Publish a leaderboard", "Kubernetes"
    sections = "".join(f"## {heading}\n\nSome text.\n\n" for heading in headings)
    (repository / "docs" / "guide.md").write_text(f"# Guide\n\n{sections}")
    build_site(repository, repository / "site")
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=find_chromium(), args=FLAGS)
        page = await browser.new_page(offline=True)
        await page.goto((repository / "site" / "index.html").as_uri())
        await page.locator(".md-search__button").click()
        for words, anchor in SEARCHES.items():
            await page.get_by_role("combobox").fill(words)
            await expect(page.get_by_role("option").first).to_have_attribute("href", re.compile(f"#{anchor}$"))
        await browser.close()


def test_headings_have_the_anchors_of_github(repository: Path) -> None:
    headings = "`[process.NAME]`", "Logon(A) & `max_price`", "A - B", "Café", "Errors", "Errors"
    (repository / "docs" / "guide.md").write_text("".join(f"## {heading}\n\n" for heading in headings))
    build_site(repository, repository / "site")
    anchors = re.findall(r'<h2 id="([^"]+)"', (repository / "site" / "guide.html").read_text())
    assert anchors == ["processname", "logona--max_price", "a---b", "café", "errors", "errors-1"]


@pytest.mark.parametrize(
    ("page", "text", "error"),
    [
        ("guide.md", "[a](gone.md)", "docs/guide.md links to docs/gone.md, which is not in the repository"),
        ("guide.md", "![a](gone.png)", "docs/guide.md links to docs/gone.png"),
        ("guide.md", "[a](../examples/gone.py)", "docs/guide.md links to examples/gone.py"),
        ("guide.md", "[a](../SECURITY.md#gone)", "anchor does not exist"),
        ("new.md", "# New", "docs/new.md is not listed in docs/README.md"),
    ],
)
def test_a_broken_link_or_an_unlisted_page_fails_the_build(repository: Path, page: str, text: str, error: str) -> None:
    (repository / "docs" / page).write_text(text)
    with pytest.raises(SiteError, match=error):
        build_site(repository, repository / "site")
    assert not (repository / "site").exists()


def read_as_text(page: str) -> list[str]:
    """Return the words of an HTML page, with a mark at the start of each list item, cell, heading and code block."""
    marked = re.sub(r"<(li|td|h\d|pre)\b[^>]*>", r" (\1) ", page)
    return html.unescape(re.sub(r"<[^>]*>", " ", marked)).split()


def test_every_page_reads_the_same_as_on_github() -> None:
    """Python-Markdown needs a blank line before a list, and four spaces of indentation inside one."""
    github = MarkdownIt("commonmark").enable("table")
    extensions = {
        "tables": {},
        "sane_lists": {},
        "pymdownx.superfences": {},
        "pymdownx.highlight": {"use_pygments": False},
    }
    site = Markdown(extensions=list(extensions), extension_configs=extensions)
    for page in list_files("*.md"):
        text = page.read_text()
        assert read_as_text(site.reset().convert(adapt_markdown(text))) == read_as_text(github.render(text)), page
