"""An extension of Python-Markdown that gives each heading the anchor that it has on GitHub."""

import html
import re
from collections import Counter
from xml.etree.ElementTree import Element

from markdown import Markdown
from markdown.extensions import Extension
from markdown.extensions.toc import render_inner_html, strip_tags
from markdown.treeprocessors import Treeprocessor

_BEFORE_TABLE_OF_CONTENTS = 6
"""The priority of the processor. The table of contents has 5, and keeps the anchors that it finds."""


def make_anchor(heading: str) -> str:
    """Return the anchor of the first heading with this text on a page."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


class _AnchorProcessor(Treeprocessor):
    def run(self, root: Element) -> None:
        uses: Counter[str] = Counter()
        for element in root.iter():
            if re.fullmatch("h[1-6]", str(element.tag)):
                anchor = make_anchor(html.unescape(strip_tags(render_inner_html(element, self.md))))
                element.set("id", f"{anchor}-{uses[anchor]}" if uses[anchor] else anchor)
                uses[anchor] += 1


class _Anchors(Extension):
    def extendMarkdown(self, md: Markdown) -> None:
        md.treeprocessors.register(_AnchorProcessor(md), "github_anchors", _BEFORE_TABLE_OF_CONTENTS)


def makeExtension() -> Extension:
    """Return the extension. Python-Markdown calls this."""
    return _Anchors()
