"""A set of hosts, on which the manual's code blocks are typed."""
import re
import shutil
from concurrent.futures import ThreadPoolExecutor

from machines import Host, connect, until
from systems import CACHE, RELEASES, ROOT

CLIENT = "10.0.0.50"
DIGEST = r"(?:quorate sign|quorate execute|quorate approve|Digest:)\s+([0-9a-f]{8,})"
ANSWERS = [(r"\[(y/N|Y/n)\] ", "y"), ("type [^\n]*: ", "db1")]


def commands(page, heading, names):
    """Each command in a section's `sh` blocks, grouped by the comments `# On HOST` above them."""
    section = re.search(rf"^##+ {heading}\n(.*?)(?=^##|\Z)", (ROOT / "docs" / page).read_text(), re.M | re.S)[1]
    for name, own in names.items():
        section = section.replace(name, own)
    before, *parts = re.split(r"^# On (.*)\n", "".join(re.findall(r"^```sh\n(.*?)^```", section, re.M | re.S)), flags=re.M)
    assert parts and not before, f"{page}: a command under {heading!r} names no host"
    command = r".*<<'END'\n(?:.*\n)*?END|(?:.*\\\n)*.+"
    return [(hosts, re.findall(command, text)) for hosts, text in zip(parts[::2], parts[1::2])]


class Site:
    def __init__(self, release, work, cgroup):
        self.system, self.work, self.cgroup, self.hosts = CACHE / release, work, cgroup, {}
        self.use_version(RELEASES[release][1])
        self.answers, self.follows_hints, self.hints = [], False, {}
        (work / "repository").mkdir()
        connect(CLIENT)

    def use_version(self, version):
        self.version = version
        self.etc, self.data = (f"{top}/postgresql/{version}/main" for top in ("/etc", "/var/lib"))

    def boot(self, **numbers):
        with ThreadPoolExecutor() as pool:
            hosts = list(pool.map(lambda name: Host(self, name, numbers[name]), numbers))
        self.hosts.update(zip(numbers, hosts))
        return hosts

    def give_package(self, *hosts, revision=1):
        for host in hosts:
            host.run("rm -f quorate_*.deb")
            shutil.copy(next(self.work.parent.glob(f"quorate_*-{revision}_*.deb")), host.file("/root"))

    def follow(self, page, heading, after_each_host=lambda: None, names=None):
        """Returns the output of each command. `names` are the reader's own, in place of the manual's."""
        print(f"  {heading}", flush=True)
        outputs = []
        for where, lines in commands(page, heading, names or {}):
            for host in map(self.hosts.get, self.hosts if where == "every host" else where.split(" and ")):
                for line in lines:
                    # The reader fills in their version of PostgreSQL, and the tokens that were printed.
                    line = re.sub(r"\b15\b", self.version, line)
                    line = re.sub(r"(\w+=)WORD", lambda name: re.search(rf"--released ({name[1]}[0-9a-f]+)", "".join(outputs))[1], line)
                    line = re.sub("DIGEST", lambda _: re.findall(DIGEST, "".join(outputs))[-1], line)
                    if self.follows_hints and line.startswith("quorate install"):
                        self.provide(host, line)
                    outputs.append(host.run(line, answers=[*self.answers, *ANSWERS]))
                    host.exports += [line] * line.startswith("export ")
                after_each_host()
        return outputs

    def provide(self, host, install):
        """Types the hints of one refusal."""
        self.hints[host.name] = re.findall(r"refused \(install\).*Hint: (.*)", host.attempt(f"{install} --dry-run")[1])
        for hint in self.hints[host.name]:
            host.run(hint, answers=ANSWERS)

    def healthy(self, besides=("flapping", "error_budget_exhausted", "primary_with_only_plane")):
        """Waits until every host is a healthy node, and returns the primary. The walks' faults use up any budget."""
        def primary():
            status = next(iter(self.hosts.values())).status()
            problems = [one for one in status.get("findings", []) if one["code"] in ("not_voting", "revision_behind")
                        or one["severity"] != "info" and one["code"] not in besides]
            nodes = {node["node"] for node in status.get("nodes", []) if node["verdict"] == "healthy"}
            return nodes == set(self.hosts) and status["writes"] == "yes" and not problems and self.hosts[status["primary"]]
        return until("a healthy cluster", primary, 150)

    def save_logs(self):
        for name, host in self.hosts.items():
            logs = host.attempt("journalctl --no-hostname -o short-precise; tail -n 200 /var/log/{postgresql,redis}/*")[1]
            (self.work / f"{name}.log").write_text(logs)
        for host in list(self.hosts.values())[:1]:
            print(host.attempt("quorate status")[1])
