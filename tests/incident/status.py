"""What both kinds of incident read: the JSON of `quorate status`, and the logs."""
import shutil


def causes(status):
    """The findings that have a card, that of the worst effect first."""
    problems = [one for one in status.get("findings", []) if one["answer"] != "advice" and "silenced" not in one]

    def root(finding):
        link = finding.get("caused_by") or finding.get("part_of")
        return root(next(one for one in problems if link.items() <= one.items())) if link else finding
    roots = [root(one) for one in problems]
    return [one for at, one in enumerate(roots) if one not in roots[:at]]


def keep_logs(directory, work):
    """The volumes end with the namespaces."""
    for log in directory.glob("**/*.log"):
        shutil.copy(log, work / "-".join(log.relative_to(directory).parts))
