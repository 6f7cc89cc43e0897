"""Runs a program so that it dies with its supervisor: `python -m ordinal.supervisor.run_program PATH ARGUMENTS`."""

import os
import sys

from exchange.hosting.termination import exit_with_supervisor

if __name__ == "__main__":
    exit_with_supervisor()  # this setting is inherited across exec
    os.execv(sys.argv[1], sys.argv[1:])
