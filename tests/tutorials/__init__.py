"""The tutorials, followed command by command."""
