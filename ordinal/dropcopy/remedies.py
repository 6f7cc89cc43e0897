"""Formats the commands that resolve the ingester's problems. The operator replaces the words in capitals."""

from exchange.runtime.remedies import format_command


def format_accept_loss(subject: str) -> str:
    """Return the command that accepts a loss. `subject` is the option that selects it, such as `--hole 2`."""
    return format_command("dropcopy accept-loss", f"{subject} --by NAME --why TEXT")


def format_reconcile(hole_id: int | None = None, names_member: bool = False) -> str:
    """Return the command that books clearing records, and that resolves a hole if one is given."""
    if hole_id is None:
        return format_command("dropcopy reconcile", "CSV")
    member = " --member MEMBER" if names_member else ""
    return format_command("dropcopy reconcile", f"CSV --hole {hole_id} --by NAME{member}")
