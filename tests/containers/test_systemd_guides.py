"""The guides' steps for systemd work as written, with the unit's user, paths and command.

They run as root in namespaces of their own. A shell function stands in for `systemctl`, and runs what the unit says.
"""

import re
import subprocess
from pathlib import Path

import pytest

from ordinal.supervisor.nats_server import find_server
from tests.kit.guide import TIMEOUT_S, Guide
from tests.kit.hosts import find_missing_feature
from tests.kit.program import ORDINAL
from tests.tidy.sources import ROOT

pytestmark = pytest.mark.long

UNIT, BACKUP_UNIT = (
    dict(re.findall(r"^(\w+)=(.*)$", (ROOT / f"config/systemd/{name}.service").read_text(), re.MULTILINE))
    for name in ("ordinal", "ordinal-backup")
)
EXAMPLE_NAME = "2027-01-15T020000Z"
"""The backup that the guide restores. The reader puts another name in its place."""
NO_ACCESS = 77
HOST = f"""
mount -t tmpfs -o mode=700 tmpfs "$PWD"  # like root's home
cd "$PWD"
for path in /etc /opt /var; do
    mkdir -p "upper$path" "work$path"
    layers="lowerdir=$path,upperdir=$PWD/upper$path,workdir=$PWD/work$path"
    mount -t overlay overlay -o "$layers" "$path" || exit {NO_ACCESS}
done
ip link set lo up
useradd --system {UNIT["User"]}
runuser -u {UNIT["User"]} -- {ORDINAL} --version >/dev/null || exit {NO_ACCESS}
mkdir -p /opt/ordinal-1/bin /opt/ordinal-1/share/ordinal /opt/ordinal-2.0.0/bin /etc/systemd/system
ln -s {ORDINAL} /opt/ordinal-1/bin/ordinal
ln -s {ORDINAL} /opt/ordinal-2.0.0/bin/ordinal
ln -s {ROOT}/config/systemd /opt/ordinal-1/share/ordinal/systemd
ln -s /opt/ordinal-1 /opt/ordinal

as_user() {{ setpriv --reuid {UNIT["User"]} --regid {UNIT["User"]} --clear-groups "$@"; }}
ordinal() {{ as_user {ORDINAL} "$1" /etc/ordinal/venue.toml "${{@:2}}"; }}
as_root() {{ {ORDINAL} "$1" /etc/ordinal/venue.toml "${{@:2}}"; }}
list_foreign_files() {{ find /etc/ordinal /var/lib/ordinal* /var/backups/ordinal ! -user ordinal; }}
back_up_as_unit() {{  # only the unit's ReadWritePaths can be written
    unshare --mount bash -ec '
        for path in {BACKUP_UNIT["ReadWritePaths"]}; do mount --bind "$path" "$path"; done
        for path in /etc /opt /var; do mount -o remount,bind,ro "$path"; done
        runuser -u {BACKUP_UNIT["User"]} -- env --chdir / {BACKUP_UNIT["ExecStart"]}'
}}
systemctl() {{
    case "$*" in
        "enable --now ordinal-backup.timer") test -f /etc/systemd/system/ordinal-backup.timer; return;;
        "start ordinal-backup") back_up_as_unit; return;;
        "stop ordinal") kill "$service"; wait "$service"; return;;
        "restart ordinal") systemctl stop ordinal;;
    esac
    install -d -o {UNIT["User"]} -m {UNIT["StateDirectoryMode"]} /var/lib/{UNIT["StateDirectory"]}
    : > banner
    setpriv --reuid {UNIT["User"]} --regid {UNIT["User"]} --clear-groups \\
        env --chdir / {UNIT["ExecStart"]} > banner 2> journal &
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


def create_venue() -> str:
    """Return the guide's commands that create a venue, in the layout that starts fastest."""
    _, create, *_ = Guide("docs/venue/deployment.md").take("Run under systemd")
    return f"""{{ {create} }} > /dev/null; sed -i 's/^# layout/layout/' /etc/ordinal/venue.toml"""


def test_venue_is_backed_up_and_restored_under_the_unit(tmp_path: Path) -> None:
    guide = Guide("docs/venue/backup.md")
    (install_timer,), (cron,) = (guide.take("Back up every day", language) for language in ("bash", "cron"))
    *_, cron_command = cron.strip().split(maxsplit=5)
    assert "%" not in cron_command  # cron would end the line there
    restore, prepare_new_host = (it.replace(EXAMPLE_NAME, "$newest") for it in guide.take("Restore a backup", "bash"))
    output = run_as_root(
        tmp_path,
        f"""
        {create_venue()}
        systemctl start ordinal
        {{ {install_timer} }} 2>&1 | grep -o 'warning\\|a full backup'
        sleep 1
        as_user env -i --chdir / PATH=/usr/bin:/bin sh -c '{cron_command}' | grep -o 'continues the audit'
        ordinal ledger deposit ACME 7 USD --ref before-the-backup > /dev/null
        sleep 1  # a backup is named after its second
        as_root backup --add /var/backups/ordinal 2>&1 | grep -o 'continuing as.*\\|continues the audit'
        as_root backup only-for-root > /dev/null
        newest=$(ls /var/backups/ordinal | tail -n 1)

        echo 'restored as root:'
        {{ {restore} }} > restored
        grep history restored
        systemctl stop ordinal
        list_foreign_files

        echo 'restored on a new host:'
        rm -r /etc/ordinal /var/lib/ordinal
        chown -R root /var/backups/ordinal
        {prepare_new_host}
        as_root restore only-for-root 2>&1 | tail -n 1
        {restore.splitlines()[-2]} > /dev/null
        systemctl start ordinal
        as_root ledger balance ACME | tr -d , | grep -o 10000007 | uniq
        as_root admin kill participant ACME | grep -o '^kill switch of participant ACME active'
        {{ as_root status || true; }} | grep -o -m 1 'safe mode'
        systemctl stop ordinal
        list_foreign_files

        echo 'without the disk, and without an ID:'
        mv /var/lib/ordinal /var/lib/unmounted
        sed -i '/^id =/d; /^data_dir =/d' /etc/ordinal/venue.toml
        systemctl start ordinal
        ls -A /var/lib/ordinal
        """,
    )
    assert output == [
        "  history          NEW VENUE: no earlier log was found, so IDs start again",
        "a full backup",
        "continues the audit",
        "continuing as user ordinal, to whom /var/lib/ordinal belongs",
        "continues the audit",
        "restored as root:",
        "  history          continued from the log in this directory",
        "restored on a new host:",
        "only-for-root: user ordinal cannot read it; put it in a directory that this user can enter, "
        "and run: chown -R ordinal only-for-root",
        "  history          continued from the log in this directory",
        "10000007",
        "kill switch of participant ACME active",
        "safe mode",
        "without the disk, and without an ID:",
        "/var/lib/ordinal: has no log of /etc/ordinal/venue.toml, and a start alone does not create one",
    ]


@pytest.mark.soak
def test_root_adds_a_disk_upgrades_and_repairs_without_leaving_files_of_its_own(tmp_path: Path) -> None:
    storage, upgrade = Guide("docs/venue/storage.md"), Guide("docs/venue/upgrade.md")
    (key,), (add_disk,) = (storage.take("Add a second disk", language) for language in ("toml", "bash"))
    (back_up,), (install,), (restart,) = map(upgrade.take, ("Back up", "Install the release", "Restart"))
    assert upgrade.list_untested() == []
    assert add_disk.endswith(restart)  # so one restart serves both
    output = run_as_root(
        tmp_path,
        f"""
        {create_venue()}
        {ORDINAL} run /etc/ordinal/venue.toml > banner 2> journal &
        service=$!
        until grep -q Ctrl-C banner; do kill -0 "$service"; sleep 0.1; done
        {{ {back_up} }} > /dev/null
        {install.splitlines()[-1]}
        echo '{key}' >> /etc/ordinal/venue.toml
        mkdir /var/lib/ordinal-second; mount -t tmpfs tmpfs /var/lib/ordinal-second
        {add_disk}
        systemctl stop ordinal
        ls /var/lib/ordinal-second/log/venue-id
        as_root admin kill venue 2>&1 | grep -o ^PENDING
        as_root admin accept-loss --why snapshot > /dev/null
        as_root admin accept-damage /var/lib/ordinal/log/venue-id --why test 2>&1 | head -n 1
        as_root audit > /dev/null
        list_foreign_files
        """,
    )
    assert output == [
        "/var/lib/ordinal-second: the venue will copy its log there",
        "  history          continued from the log in this directory",
        "/var/lib/ordinal-second/log/venue-id",
        "PENDING",
        "continuing as user ordinal, to whom /var/lib/ordinal belongs",
    ]


@pytest.mark.soak
def test_restore_needs_a_second_disk_that_the_venue_can_write(tmp_path: Path) -> None:
    (key,) = Guide("docs/venue/storage.md").take("Add a second disk", "toml")
    restore, _ = (
        it.replace(EXAMPLE_NAME, "first") for it in Guide("docs/venue/backup.md").take("Restore a backup", "bash")
    )
    output = run_as_root(
        tmp_path,
        f"""
        {create_venue()}
        echo '{key}' >> /etc/ordinal/venue.toml
        second=/var/lib/ordinal-second backup=/var/backups/ordinal/first
        install -d -o ordinal /var/backups/ordinal
        mkdir $second; mount -t tmpfs -o uid=ordinal tmpfs $second
        systemctl start ordinal > /dev/null
        ordinal backup $backup > /dev/null
        {{ {restore} }} > restored
        grep history restored
        systemctl stop ordinal

        attempt() {{ ordinal "$@" > /dev/null 2> error || echo "exit code $?"; head -n 1 error | cut -d ';' -f 1; }}
        attempt_restore() {{ attempt restore $backup; ls -A /var/lib/ordinal; }}
        mv /var/lib/ordinal /var/lib/lost; install -d -o ordinal /var/lib/ordinal
        echo 'a log that only root can read:'
        chown root $second/log
        attempt create
        attempt admin accept-loss --why test
        echo 'read-only:'
        chown ordinal $second/log; mount -o remount,ro $second
        attempt admin fill-disk
        attempt_restore
        echo 'not mounted, and so like a new disk of root:'
        umount $second
        attempt_restore
        echo 'missing:'
        rmdir $second
        attempt_restore
        echo 'not needed:'
        echo 'settle_level = 1' >> /etc/ordinal/venue.toml
        attempt restore $backup
        systemctl start ordinal
        """,
    )
    unreadable = "/var/lib/ordinal-second: may have the latest records, but cannot be read: Permission denied"
    unwritable = "/var/lib/ordinal-second: user ordinal cannot write to this second disk: "
    assert output == [
        "  history          continued from the log in this directory",
        "a log that only root can read:",
        *("exit code 2", unreadable) * 2,
        "read-only:",
        *("exit code 2", f"{unwritable}Read-only file system") * 2,
        "not mounted, and so like a new disk of root:",
        *("exit code 2", f"{unwritable}Permission denied"),
        "missing:",
        *("exit code 2", f"{unwritable}Permission denied"),
        "not needed:",
        f"warning: {unwritable}Permission denied",
        "  history          continued from the log in this directory",
    ]


def list_commands(file: str, key: str) -> str:
    """Return the commands that a unit's file has under a key, as one line for a shell."""
    return " && ".join(re.findall(rf"^{key}=(.+)$", (ROOT / "config/systemd" / file).read_text(), re.MULTILINE))


@pytest.mark.soak
def test_config_of_init_runs_as_a_node_under_the_units(tmp_path: Path) -> None:
    install, _ = Guide("docs/venue/cluster.md").take("Run a node under systemd")
    prepare, start, reload = (
        list_commands("ordinal-nats.service", f"Exec{it}") for it in ("StartPre", "Start", "Reload")
    )
    start = start.removesuffix(" --syslog")  # there is no journald here
    output = run_as_root(
        tmp_path,
        f"""
        {ORDINAL} init /etc/ordinal > /dev/null
        sed -i 's/^name = "venue"/engine = "jetstream"/' /etc/ordinal/venue.toml
        printf '[jetstream]\\nreplicas = 1\\n[node.n1]\\nhost = "127.0.0.1"\\n' >> /etc/ordinal/venue.toml
        chown -R ordinal /etc/ordinal
        systemctl() {{ test "$1" = daemon-reload; }}
        {install}
        ls /etc/systemd/system/ordinal-nats.service /etc/systemd/system/ordinal.service.d/*
        ordinal create --data /var/lib/ordinal > /dev/null

        cd /
        set -a; . /etc/default/ordinal; PATH={find_server().path.parent}:$PATH; set +a
        as_user {prepare}
        setpriv --reuid ordinal --regid ordinal --clear-groups {start} 2> /var/server &
        export MAINPID=$!
        as_user {list_commands("node.conf", "ExecStart")} > /var/banner 2> /var/journal &
        until grep -s ' is open' /var/banner; do kill -0 $!; sleep 0.1; done
        as_user sh -c '{reload}'
        until grep -o 'Reloaded server configuration' /var/server; do kill -0 $MAINPID; sleep 0.1; done
        ordinal ledger deposit ACME 7 USD --ref one > /dev/null
        ordinal ledger balance ACME | tr -d , | grep -o 10000007 | uniq
        """,
    )
    assert output == [
        "/etc/systemd/system/ordinal-nats.service",
        "/etc/systemd/system/ordinal.service.d/node.conf",
        "/var/lib/ordinal/nats.conf",
        "node n1 of venue is open",
        "/var/lib/ordinal/nats.conf",
        "Reloaded server configuration",
        "10000007",
    ]
