"""The guides' steps for systemd work as written, with the unit's user, paths and command.

They run as root in namespaces of their own. A shell function stands in for `systemctl`, and runs what the unit says.
"""

import re
import subprocess
from pathlib import Path

import pytest

from tests.kit.guide import TIMEOUT_S, Guide
from tests.kit.hosts import find_missing_feature
from tests.kit.program import ORDINAL
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.long

UNIT = dict(re.findall(r"^(\w+)=(.*)$", (ROOT / "config/systemd/ordinal.service").read_text(), re.MULTILINE))
NO_ACCESS = 77
HOST = f"""
mount -t tmpfs tmpfs "$PWD"
cd "$PWD"
for path in /etc /opt /var; do
    mkdir -p "upper$path" "work$path"
    layers="lowerdir=$path,upperdir=$PWD/upper$path,workdir=$PWD/work$path"
    mount -t overlay overlay -o "$layers" "$path" || exit {NO_ACCESS}
done
ip link set lo up
useradd --system {UNIT["User"]}
runuser -u {UNIT["User"]} -- {ORDINAL} --version >/dev/null || exit {NO_ACCESS}
mkdir -p /opt/ordinal/bin
ln -s {ORDINAL} /opt/ordinal/bin/ordinal

as_user() {{ setpriv --reuid {UNIT["User"]} --regid {UNIT["User"]} --clear-groups "$@"; }}
ordinal() {{ as_user {ORDINAL} "$1" /etc/ordinal/venue.toml "${{@:2}}"; }}
systemctl() {{
    if [ "$1" = stop ]; then kill "$service"; wait "$service"; return; fi
    install -d -o {UNIT["User"]} -m {UNIT["StateDirectoryMode"]} /var/lib/{UNIT["StateDirectory"]}
    : > banner
    setpriv --reuid {UNIT["User"]} --regid {UNIT["User"]} --clear-groups \\
        env --chdir / {UNIT["Environment"]} {UNIT["ExecStart"]} > banner 2> journal &
    service=$!
    until grep -q Ctrl-C banner || ! kill -0 "$service" 2>/dev/null; do sleep 0.1; done
    grep history banner || head -n 1 journal
}}
"""


def run_as_root(directory: Path, script: str) -> list[str]:
    """Run a script on a host that forgets every change, and return its output."""
    if problem := find_missing_feature():
        pytest.skip(problem)
    isolated = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
    done = subprocess.run(
        [*isolated, "bash", "-ec", HOST + script],
        cwd=directory,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    if done.returncode == NO_ACCESS:
        pytest.skip("needs overlay mounts, and a checkout and a Python that every user can read")
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.splitlines()


def test_venue_is_created_and_restored_under_the_unit(tmp_path: Path) -> None:
    _, create, status = Guide("docs/venue/deployment.md").take("Run under systemd")
    (restore,) = Guide("docs/venue/backup.md").take("Restore a backup", "bash")
    output = run_as_root(
        tmp_path,
        f"""
        {{ {create} }} > /dev/null
        systemctl start ordinal
        ordinal ledger deposit ACME 7 USD --ref before-the-backup > /dev/null
        install -d -o ordinal /var/backups/ordinal
        ordinal backup /var/backups/ordinal/first > /dev/null
        {{ {restore} }} > restored
        grep history restored
        ordinal ledger balance ACME | tr -d , | grep -o 10000007 | uniq
        ordinal admin kill participant ACME | grep -o '^kill switch of participant ACME active'
        {{ {status.strip()} || true; }} | grep -o -m 1 'safe mode'
        systemctl stop ordinal

        echo 'without the disk, and without an ID:'
        mv /var/lib/ordinal /var/lib/unmounted
        sed -i '/^id =/d; /^data_dir =/d' /etc/ordinal/venue.toml
        systemctl start ordinal
        ls -A /var/lib/ordinal
        """,
    )
    assert output == [
        "  history          NEW VENUE: no earlier log was found, so IDs start again",
        "  history          continued from the log in this directory",
        "10000007",
        "kill switch of participant ACME active",
        "safe mode",
        "without the disk, and without an ID:",
        "/var/lib/ordinal: has no log of /etc/ordinal/venue.toml, and a start alone does not create one",
    ]
