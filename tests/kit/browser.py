"""Headless Chromium, for the tests of the console and of the game's screens."""

import os
import re
import shutil

import pytest
from playwright.async_api import Page, expect

from tests.kit.waiting import DEADLINE_S

expect.set_options(timeout=DEADLINE_S * 1000)

_DISABLED_FEATURES = (
    # Each window would load the address bar's popups, which takes more CPU time than most tests.
    "WebUIOmniboxPopup,WebUIOmniboxAimPopup,"
    # Our flag replaces Playwright's. These of its features affect navigation and input, or use the network.
    "AvoidUnnecessaryBeforeUnloadCheckSync,AvoidCorsURLLoaderRestartOnRedirect,DestroyProfileOnBrowserClose,"
    "HttpsUpgrades,HttpsFirstBalancedModeAutoEnable,PaintHolding,ThirdPartyStoragePartitioning,"
    "AimEnabled,LensOverlay,MediaRouter,NetworkTimeServiceQuerying,OptimizationHints,PreconnectToSearch"
)
FLAGS = ["--disable-gpu", "--disable-quic", f"--disable-features={_DISABLED_FEATURES}"]
_NETWORK_ERROR = re.compile(r"Failed to load resource|WebSocket connection to .* failed")


def find_chromium() -> str:
    """Return the path of Chromium, or better of its headless shell, which is faster.

    Without either, skip the test or, in CI, fail it.
    """
    path = shutil.which("chromium-headless-shell") or shutil.which("chromium")
    if path is None:
        report = pytest.fail if os.environ.get("CI") == "true" else pytest.skip
        report("Chromium is not installed (Debian: apt-get install chromium)")
    return path


def watch_page(page: Page, problems: list[str], failed_requests: list[str]) -> None:
    """Collect a page's script errors, CSP violations and dialogs, and separately its failed requests."""
    page.set_default_timeout(DEADLINE_S * 1000)
    page.on("console", lambda it: (failed_requests if _NETWORK_ERROR.match(it.text) else problems).append(it.text))
    page.on("pageerror", lambda error: problems.append(error.stack or error.message))
    page.on("dialog", lambda dialog: problems.append(dialog.message))


async def expect_rows(page: Page, selector: str, *rows: str) -> None:
    """Wait until the selected rows have these texts. In `rows`, a space separates cells and `*` matches any text."""
    patterns = [
        re.compile("^" + r"\s+".join(map(re.escape, row.split())).replace(r"\*", ".*") + "\t?$") for row in rows
    ]
    await expect(page.locator(selector)).to_have_text(patterns, use_inner_text=True)


async def press(page: Page, *buttons: str) -> None:
    """Press a button of the page, and then those of the dialogs that it opens."""
    await page.get_by_role("button", name=buttons[0], exact=True).click()
    for name in buttons[1:]:
        await page.locator("dialog").get_by_role("button", name=name, exact=True).click()
