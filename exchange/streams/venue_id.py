"""Checks that a config and a log belong to the same venue, on either engine (decision 256).

A config states its venue's ID, and the first start stores the ID with the log. From then on, the two must agree.

A log that was created without an ID can be given one later. If it accepted any ID, the config of another venue could
take it over by mistake. So it accepts only one ID, which is derived from the time of its creation. The error message
shows that ID, and the operator adds it to the config.
"""

import hashlib

_ID_DIGITS = 32


def derive_venue_id(created: int | str) -> str:
    """Return the ID that may be given to a log that has none. `created` is the log's creation time, in any format."""
    return hashlib.sha256(f"ordinal {created}".encode()).hexdigest()[:_ID_DIGITS]


def explain_other_venue(log_name: str, configured: str, stored: str, derived: str = "") -> str:
    """Return why a config must not use a log, with the remedy, or "" if it may.

    `configured` is the config's ID, and `stored` the log's. Either is "" if there is none. `derived` is the result of
    `derive_venue_id`, or "" for a log that accepts any ID, such as an empty one.
    """
    if stored == configured:
        return ""
    if not configured:
        remedy = f'check that this is the right data, and use its config, which has id = "{stored}" in [venue]'
        return f"venue.id: missing, but {log_name} belongs to a venue with an ID; {remedy}"
    if stored:
        remedy = "use the config of that venue, or the data of this one"
        return f'venue.id: "{configured}", but {log_name} belongs to the venue "{stored}"; {remedy}'
    if derived not in ("", configured):
        problem = f'venue.id: "{configured}", but {log_name} has no ID, so it is another venue\'s or an incomplete copy'
        return f'{problem}; if you are giving this venue its first ID, set id = "{derived}"'
    return ""
