"""The cached base systems, each with a directory of the packages that the walks install."""
import os
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CACHE = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "hosts"
TOOLS = CACHE / "tools"
# Each release's name, and its version of PostgreSQL.
RELEASES = {"12": ("bookworm", "15"), "13": ("trixie", "17")}
# With postgresql-common, postgres has the same uid on every host, which a shared backup repository needs.
INSTALLED = "systemd-sysv dbus libpam-systemd iproute2 procps openssh-server postgresql-common man-db bash-completion"
# Debian 12's PostgreSQL needs libgnutls30, also on 13.
AVAILABLE = ("postgresql pgbouncer pgbackrest sudo iputils-arping redis-server patroni python3-etcd etcd-server "
             "postgresql-{version}-cron libgnutls30")


def run(*words, **options):
    done = subprocess.run(words, capture_output=True, text=True, stdin=subprocess.DEVNULL, **options)
    assert done.returncode == 0, f"{words}: {done.stdout[-2000:]}{done.stderr[-2000:]}"
    return done.stdout


def cached(directory, key, make):
    if not (stamp := directory / "complete").exists() or stamp.read_text() != key:
        print(f"making {directory}", flush=True)
        run("rm", "-rf", "--one-file-system", directory)
        directory.mkdir(parents=True)
        make(directory)
        stamp.write_text(key)


def unpack_tools(directory):
    """Installing them would upgrade this machine's own systemd."""
    run("apt-get", "download", "debootstrap", "systemd-container", "libsystemd-shared", cwd=directory)
    for package in directory.glob("*.deb"):
        run("dpkg-deb", "-x", package, directory)


def bootstrap(directory, suite, version):
    base, mirror = directory / "base", os.environ.get("MIRROR", "http://deb.debian.org/debian")
    private = ["unshare", "--mount", "--pid", "--fork"]
    run(*private, TOOLS / "usr/sbin/debootstrap", "--variant=minbase", suite, base, mirror,
        env={**os.environ, "DEBOOTSTRAP_DIR": str(TOOLS / "usr/share/debootstrap")})
    (base / "etc/dpkg/dpkg.cfg.d/fast").write_text("force-unsafe-io\n")
    shutil.copy("/etc/hosts", base / "etc/hosts")
    (policy := base / "usr/sbin/policy-rc.d").write_text("#!/bin/sh\nexit 101\n")
    policy.chmod(0o755)
    install = "apt-get install -y --no-install-recommends"
    run(*private, f"--mount-proc={base}/proc", "chroot", base, "sh", "-ec", f"""
        export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
        apt-get update
        {install} {INSTALLED}
        apt-get clean
        {install} --download-only {AVAILABLE.format(version=version)}
        rm -f /var/lib/man-db/auto-update
        ssh-keygen -q -t ed25519 -N '' -f /root/.ssh/id_ed25519
        cp /root/.ssh/id_ed25519.pub /root/.ssh/authorized_keys
        echo "* $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >/root/.ssh/known_hosts""")
    (packages := directory / "packages").mkdir()
    for package in base.glob("var/cache/apt/archives/*.deb"):
        package.rename(packages / package.name.replace("%", ""))
    (packages / "Packages").write_text(run("dpkg-scanpackages", ".", cwd=packages))
    # The hosts have no route out.
    (base / "etc/apt/sources.list").write_text("deb [trusted=yes] file:/srv/packages ./\n")
    for file in (policy, base / "etc/resolv.conf", base / "var/lib/dbus/machine-id"):
        file.unlink(missing_ok=True)


def prepare(release):
    cached(TOOLS, "", unpack_tools)
    cached(CACHE / release, INSTALLED + AVAILABLE, lambda directory: bootstrap(directory, *RELEASES[release]))
