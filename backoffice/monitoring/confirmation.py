"""Records an operator's confirmation that a quiet feed is current."""

from sqlalchemy import insert

from backoffice.config.model import DropCopyConfig
from backoffice.database.schema import confirmations
from backoffice.database.store import Database
from backoffice.errors import BackofficeError
from backoffice.monitoring.facts import read_facts
from backoffice.monitoring.health import assess_health


def confirm_current(database: Database, config: DropCopyConfig, who: str, why: str, now: int) -> None:
    """Record evidence as of `now`, in nanoseconds since 1970 UTC. The recorder adopts it within a second.

    Raises BackofficeError if the source has a problem other than old evidence, or has feed heartbeats.
    """
    if config.profile.feed_heartbeats:
        raise BackofficeError("confirm: only feed heartbeats prove this feed current; see `ordinal dropcopy status`")
    with database.write() as connection:
        source = assess_health(read_facts(connection), config, now).checks[0]
        if not source.caught_up:
            raise BackofficeError(f"confirm: the feed is not merely quiet; first repair {source.code}: {source.reason}")
        connection.execute(insert(confirmations).values(who=who, why=why, confirmed_at=now))
