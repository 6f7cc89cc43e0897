"""The programs that generate reference pages."""
