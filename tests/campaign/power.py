"""Power cuts: hosts whose disks lose what was not synced, and the round that cuts them."""
import fcntl
import os
import struct
import subprocess
import time
import uuid
from pathlib import Path

import checks
from clients import Postgres
from fixture.hosts import DISK_SIZE, Host, comes_true, shell
from fixture.installation import Installation
from rounds import Round

EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


def shut_down(directory, image):
    """Stops the image's file system without flushing its journal or its page cache."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        # The ioctl stops whichever file system holds the descriptor, even the machine's own.
        device = os.fstat(descriptor).st_dev
        backing = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
        if not backing.exists() or backing.read_text().strip() != str(image):
            raise RuntimeError(f"{directory} is not a mount of {image}")
        fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
    finally:
        os.close(descriptor)


class PowerHost(Host):
    def create_disk(self):
        # The round has its own /dev/shm, so the image and its loop device end with it.
        self.image = Path(f"/dev/shm/{uuid.uuid4()}.img").resolve()
        shell(f"truncate -s {DISK_SIZE} {self.image}; mkfs.ext4 -q {self.image}")
        self.mount()
        self.sync_canary()

    def mount(self):
        # By default, ext4 hides a missing fsync before a rename, and commits its journal every 5 s.
        shell(f"mount -o loop,noauto_da_alloc,commit=300 {self.image} {self.disk}")

    def restore_disk_space(self):
        """No step fills this disk, and a remount would sync it."""

    def sync_canary(self):
        """Runs at boot. Just before a cut, this fsync would also commit the programs' unsynced renames."""
        self.canary = f"synced {uuid.uuid4()}"
        with open(self.disk / "canary", "w") as file:
            file.write(self.canary)
            file.flush()
            os.fsync(file)

    def cut_disk(self):
        with open(self.disk / "canary", "r+") as file:
            file.write("unsynced")
        shut_down(self.disk, self.image)

    def recover_disk(self):
        def unmounts():
            return subprocess.run(["umount", self.disk], stderr=subprocess.DEVNULL, check=False).returncode == 0
        assert comes_true(unmounts, 20), f"the disk of {self.name} is busy"
        self.mount()
        found = (self.disk / "canary").read_text()
        assert not found.startswith("unsynced"), f"{self.name} kept an unsynced write"
        assert found == self.canary, f"{self.name} lost a synced write"
        self.sync_canary()


class PowerInstallation(Installation):
    host_class = PowerHost

    def create_database(self, host):
        super().create_database(host)
        # initdb ran with --no-sync. Everything later is for the programs to sync.
        shell(f"sync --file-system {host.disk}")


class PowerRound(Round):
    def start(self):
        super().start()
        self.require_fsync()

    def servers(self):
        return {host.name: Postgres(host.address, user="postgres") for host in self.installation.running("postgres")}

    def require_fsync(self):
        for name, server in self.servers().items():
            for setting in ["fsync", "full_page_writes"]:
                assert server.query(f"SHOW {setting}") == [("on",)], f"{setting} is off on {name}"
        for host in self.installation.running("etcd"):
            [pid] = host.pids("etcd")
            for source in [host.files / "etcd.yaml", Path(f"/proc/{pid}/cmdline"), Path(f"/proc/{pid}/environ")]:
                assert "fsync" not in source.read_text().lower(), f"{source} changes etcd's fsync on {host.name}"
        self.installation.log("fsync is on in every server")

    def take(self, step):
        if step.action not in ("kill", "restart"):
            super().take(step)
            return
        time.sleep(step.pause)
        self.installation.log(f"STEP {step}")
        hosts = self.hosts.values() if step.target == "all" else self.named(step.target)
        # All are frozen first, so that none reacts to an I/O error or to another's death.
        for stage in [PowerHost.freeze, PowerHost.cut_disk, PowerHost.kill, PowerHost.recover_disk]:
            for host in hosts:
                stage(host)
        for host in hosts:
            self.installation.log(f"{host.name} lost its unsynced write, and kept the synced one")
            if step.action == "restart":
                host.heal()

    def missing_writes(self):
        return [(kind, f"{name}: {text}") for name, server in self.servers().items()
                for kind, text in checks.lost_writes(self.history, "postgres", server.stored())]

    def check(self, is_live, why):
        found = super().check(is_live, why)
        if is_live:
            self.require_fsync()
            # A standby may still have to replay the last writes.
            comes_true(lambda: not self.missing_writes(), 20)
            found += self.missing_writes()
            if (audit := self.quorate("audit", "verify")).returncode != 0:
                found.append(("safe/audit", (audit.stdout + audit.stderr)[-400:].strip()))
        return found
