"""Hosts on one machine: each has its namespaces, a disk and processes that can fail.

The caller is in namespaces of its own, so it sees no other processes, and everything here ends with it.
It is also the clients' host, which no partition separates from the others.
"""
import contextlib
import os
import shutil
import signal
import subprocess
import time
from pathlib import Path

USER = "postgres"
NETWORK = "192.0.2"
DISK_SIZE = "8g"


def shell(script, **options):
    return subprocess.run(["sh", "-ec", script], check=True, **options)


def comes_true(condition, seconds, every=0.2):
    """The first true value of `condition`, or its last value after `seconds`."""
    end = time.monotonic() + seconds
    while not (value := condition()) and time.monotonic() < end:
        time.sleep(every)
    return value


def create_network():
    shell(f"""mount -t tmpfs none /run; mount -t tmpfs none /dev/shm; mount --make-rshared /
        ip link set lo up
        ip link add lan address 02:00:00:00:00:fe type bridge
        ip address add {NETWORK}.254/24 dev lan; ip link set lan up""")


class Host:
    def __init__(self, name, number, directory):
        self.name, self.address = name, f"{NETWORK}.{number}"
        # Configuration and logs are outside the disk, so they outlast the round.
        self.files, self.disk = directory / name, directory / name / "disk"
        self.services, self.children = {}, {}
        self.disk.mkdir(parents=True)
        self.create_disk()
        shell(f"""ip netns add {name}; ip link add {name} master lan up type veth peer name eth0 netns {name}
            ip -n {name} address add {self.address}/24 dev eth0
            ip -n {name} link set eth0 up; ip -n {name} link set lo up""")
        shutil.chown(self.disk, USER)
        # An agent must not see the servers of other hosts. This init is outside the network, so faults spare it.
        command = "unshare --pid --ipc --fork --mount-proc --propagation slave bash -c".split()
        self.init = subprocess.Popen([*command, "echo; sleep infinity & wait"], stdout=subprocess.PIPE)
        self.init.stdout.readline()

    def create_disk(self):
        shell(f"mount -t tmpfs -o size={DISK_SIZE},mode=755 none {self.disk}")

    def start(self):
        """Starts the services that are not running, as a service manager would."""
        for name, command in self.services.items():
            if name in self.children and self.children[name].poll() is None:
                continue
            # The capabilities are for the virtual IP.
            enter = f"""nsenter --target {self.init.pid} --mount --ipc --pid=/proc/{self.init.pid}/ns/pid_for_children
                --net=/run/netns/{self.name} setpriv --reuid {USER} --regid {USER} --init-groups
                --inh-caps +net_admin,+net_raw --ambient-caps +net_admin,+net_raw env -C {self.files}""".split()
            environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": self.files, "DISK": self.disk}
            # The kernel shares the CPU by session. Each service has its own, as on separate hosts.
            with open(self.files / f"{name}.log", "a") as log:
                self.children[name] = subprocess.Popen(
                    enter + command, env=environment, start_new_session=True,
                    stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def pids(self, program=None):
        namespace, found = os.stat(f"/run/netns/{self.name}").st_ino, []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError, IndexError):
                if os.stat(process / "ns/net").st_ino != namespace:
                    continue
                name = (process / "comm").read_text().strip()
                if (process / "exe").readlink().name == "quorate":
                    name = (process / "cmdline").read_text().split("\0")[1]
                if program in (None, name):
                    found.append(int(process.name))
        return sorted(found)

    def send(self, number, program=None):
        for pid in self.pids(program):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def freeze(self, program=None):
        if program is None:
            shell(f"ip link set {self.name} nomaster")
        self.send(signal.SIGSTOP, program)

    def kill(self, program=None):
        # Frozen first, so that no process sees another die.
        self.freeze(program)
        comes_true(lambda: self.send(signal.SIGKILL, program) or not self.pids(program), 10)
        if program is None:
            shell(f"ip -n {self.name} -4 address flush dev eth0 dynamic")
        for name, child in self.children.items():
            if program in (None, name):
                child.kill()
                child.wait()

    def restart(self, program=None):
        self.kill(program)
        if program is None:
            shell(f"ip link set {self.name} master lan")
        self.start()

    def drop_packets_to(self, other):
        """Unlike an unreachable route, a wrong hardware address gives the sender no error."""
        shell(f"ip -n {self.name} neighbour replace {other.address} dev eth0 lladdr 02:00:00:00:00:ff")

    def limit_rate_to(self, others, mbit):
        shell(f"""tc -n {self.name} qdisc add dev eth0 root handle 1: htb
            tc -n {self.name} class add dev eth0 parent 1: classid 1:1 htb rate {mbit}mbit burst 128k quantum 65536""")
        for other in others:
            shell(f"tc -n {self.name} filter add dev eth0 parent 1: protocol ip u32 match ip dst {other.address} flowid 1:1")

    def fill_disk(self):
        def shrink():
            size = max(shutil.disk_usage(self.disk).used, 4096)
            command = ["mount", "-o", f"remount,size={size}", self.disk]
            return subprocess.run(command, stderr=subprocess.DEVNULL).returncode == 0
        assert comes_true(shrink, 20), f"could not fill the disk of {self.name}"

    def restore_disk_space(self):
        shell(f"mount -o remount,size={DISK_SIZE} {self.disk}")

    def heal(self):
        self.restore_disk_space()
        shell(f"""ip link set {self.name} master lan
            ip -n {self.name} neighbour flush dev eth0 nud permanent""")
        self.send(signal.SIGCONT)
        self.start()
