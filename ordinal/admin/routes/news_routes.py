"""The operator API's routes for news. Docstrings appear in the OpenAPI document."""

from typing import Annotated

from msgspec import Meta

from ordinal.admin.context import Context
from ordinal.admin.queries.replays import ListNews
from ordinal.api.admin_messages import (
    NEWS_CHARACTERS,
    NEWS_HEADLINE_CHARACTERS,
    NEWS_RECIPIENTS,
    PREFIX,
    NewsResult,
    PastNews,
    PublishNews,
)
from ordinal.api.schemas import Request
from ordinal.http.routes import Route

_REMEDIES = {
    r"headline`": f"allowed: one line of 1 to {NEWS_HEADLINE_CHARACTERS} characters, without control characters",
    r"\.text`": f"allowed: up to {NEWS_CHARACTERS} characters, without control characters except line breaks and tabs",
    r"participants": f"name 1 to {NEWS_RECIPIENTS} participants, or omit the key to send the item to all",
}


class _NewsQuery(Request, frozen=True):
    limit: Annotated[int, Meta(ge=1, le=1_000)] = 100


async def publish_news(context: Context, parameters: Request, body: PublishNews) -> NewsResult:
    """Send a news item to some participants, or to all and to the public. It cannot be changed or withdrawn."""
    item_id = await context.news.publish(body, context.who, context.idempotency_key, context.authorize)
    count = len(set(body.participants or ()))
    noun = "participant" if count == 1 else "participants"
    recipients = f"{count} {noun}" if count else "all"
    return NewsResult(f"news {item_id} sent to {recipients}", id=item_id)


async def list_past_news(context: Context, parameters: _NewsQuery) -> PastNews:
    """List the latest news items, including the private ones, with their authors and recipients."""
    return await context.queries.run(ListNews(parameters.limit))


NEWS_ROUTES = (
    Route("POST", f"{PREFIX}/news", publish_news, "market_operator", remedies=_REMEDIES),
    Route("GET", f"{PREFIX}/news", list_past_news, "market_operator"),
)
