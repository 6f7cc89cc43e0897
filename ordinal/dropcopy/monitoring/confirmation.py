"""Records an operator's confirmation that a quiet feed is current."""

from sqlalchemy import insert

from ordinal.dropcopy.config.model import DropCopyConfig
from ordinal.dropcopy.database.schema import confirmations
from ordinal.dropcopy.database.store import Database
from ordinal.dropcopy.errors import IngestionError
from ordinal.dropcopy.monitoring.facts import read_facts
from ordinal.dropcopy.monitoring.health import assess_health


def confirm_current(database: Database, config: DropCopyConfig, who: str, why: str, now: int) -> None:
    """Record evidence as of `now`, in nanoseconds since 1970 UTC. The recorder adopts it within a second.

    Raises IngestionError if the source has a problem other than old evidence, or has feed heartbeats.
    """
    if config.profile.feed_heartbeats:
        raise IngestionError("confirm: only feed heartbeats prove this feed current; see `ordinal dropcopy status`")
    with database.write() as connection:
        source = assess_health(read_facts(connection), config, now).checks[0]
        if not source.caught_up:
            raise IngestionError(f"confirm: the feed is not merely quiet; first repair {source.code}: {source.reason}")
        connection.execute(insert(confirmations).values(who=who, why=why, confirmed_at=now))
