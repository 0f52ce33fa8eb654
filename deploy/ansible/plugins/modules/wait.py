"""picketd.picket.wait. Each call returns as soon as it has news, and the action plugin calls it again."""

DOCUMENTATION = r"""
module: wait
short_description: Wait until a picket fleet is healthy
description:
  - Waits until C(picket status) finds no problem, and prints a line whenever a rollout changes. Run it on one door.
  - It fails as soon as picket reports a problem as final. It then prints the daemon's last lines, the files, the host and the cause.
  - A rollout that is paused, or that waits for a promotion or its window, is no problem. Problems of Jobs are ignored,
    and so is C(ImportsFillDisk). C(HostPortConflict) and C(PodRouteDiverted) of a host are warnings.
author: The picket authors
options:
  state:
    type: str
    choices: [healthy, joined]
    default: healthy
    description: With C(joined), the module waits only until I(hosts) are in the fleet.
  hosts:
    type: list
    elements: str
    default: []
    description: Hosts that must be in the fleet, by the names that C(picket get nodes) shows.
  ignore_other_hosts:
    type: bool
    default: false
    description: Whether to ignore the problems of hosts that are not in I(hosts). Problems of DaemonSets always count.
  allow_unreachable:
    type: bool
    default: false
    description:
      - Whether to succeed with a warning if hosts are off, as C(picket apply --wait) does. They catch up when they return.
      - The module still fails if a host was lost after it had got the change, or if most hosts of the fleet or of an update are off.
  connected:
    type: list
    elements: str
    default: []
    description: Hosts to which I(allow_unreachable) does not apply, because Ansible has just reached them.
  only_own_pods:
    type: bool
    default: false
    description: Whether to ignore the problems of DaemonSets, except those of the pods on I(hosts).
  ignore_reasons:
    type: list
    elements: str
    default: []
    description: Reasons of problems that do not count, such as C(ManifestsOutdated).
  timeout:
    type: int
    default: 300
    description: Seconds to wait after the last updated pod. The soak times of the rollouts are added.
  settle:
    type: int
    default: 5
    description: Seconds for which the fleet must stay healthy, to detect pods that crash soon after they start.
  after_change:
    type: bool
    default: true
    description: Whether the play has changed the fleet. Otherwise I(settle) does not apply to a fleet that is healthy at once.
  warn_unpruned:
    type: bool
    default: true
    description: Whether to warn about objects whose files were removed.
  resume:
    type: str
    description: Only for the action plugin.
attributes:
  check_mode: {support: full, description: Does not wait because the changes were not made.}
  diff_mode: {support: N/A, description: The module changes nothing.}
"""

EXAMPLES = r"""
- name: Wait for the rollouts
  picketd.picket.wait:
    timeout: 600
  run_once: true
"""

RETURN = r"""
daemon_sets: {description: The field C(daemonSets) of C(picket status -o json)., returned: if the fleet is healthy, type: list, elements: dict}
"""

import json
import time
from typing import Dict, List, Optional

from ansible.module_utils.basic import AnsibleModule

from ..module_utils.picket import ROUND_SECONDS, Json, PicketError, object_name, picket, picket_path, run_module, shortlist, with_command

POLL_SECONDS = 1
# A correction needs a moment to reach all hosts, and the cause of a failure a moment to be stored.
CONFIRM_SECONDS = 3
MAX_PROBLEMS = 5
# These problems affect no daemon.
HARMLESS_REASONS = ["ImportsFillDisk"]
# With these conditions of a host, every daemon may do its job: the pod has replaced the host's program, or needs no network.
WARNING_REASONS = ["HostPortConflict", "PodRouteDiverted"]
NOT_JOINED = "NotJoined"
ADDRESS_ADVICE = "If the hosts cannot resolve or reach the names in the inventory, set picket_address for each host"


def headline(problem: Json) -> str:
    place = " on ".join(filter(None, [problem.get("daemonSet"), shortlist(problem.get("hosts", []))]))
    advice = ". " + ADDRESS_ADVICE if problem["reason"] == NOT_JOINED else ""
    return f"{place or 'The fleet'} ({problem['reason']}): {problem['message']}{advice}"


def failure(problems: List[Json], prefix: str = "") -> PicketError:
    """The most important problem comes last, and its cause after its log, because a reader starts at the end of the output."""
    causes = [problem for problem in problems if not problem.get("consequence")] or problems
    causes.sort(key=lambda problem: (not problem.get("evidence"), not problem.get("files")))
    lines = [f"{len(causes) - MAX_PROBLEMS} more problems are not shown. Run: picket status"] if len(causes) > MAX_PROBLEMS else []
    for problem in reversed(causes[:MAX_PROBLEMS]):
        lines += ["", *problem.get("evidence", "").splitlines()]
        if problem.get("files"):
            lines.append("Changed by: " + problem["files"])
        lines += with_command(headline(problem), problem)
    return PicketError(prefix + headline(causes[0]), lines)


def is_warning(problem: Json) -> bool:
    return "daemonSet" not in problem and problem["reason"] in WARNING_REASONS


def counts(problem: Json, options: Json) -> bool:
    """Problems of Jobs remain until the Job is deleted, and a host or daemon that a Job has broken has its own problem."""
    is_ignored = problem["reason"] in options["ignore_reasons"] + HARMLESS_REASONS
    if "job" in problem or is_ignored or is_warning(problem):
        return False
    is_on_own_host = not set(problem.get("hosts", [])).isdisjoint(options["hosts"])
    if "daemonSet" in problem:
        return is_on_own_host or not options["only_own_pods"]
    return is_on_own_host or "hosts" not in problem or not options["ignore_other_hosts"]


def name_of(daemon: Json) -> str:
    return "{namespace}/{name}".format(**daemon)


def unreachable_hosts(status: Json) -> List[str]:
    return sorted(host for problem in status["problems"] if problem.get("unreachable") for host in problem["hosts"])


def reaches_too_few(status: Json) -> bool:
    """Reports whether most hosts of the fleet are unreachable, or most hosts of a DaemonSet while they lack its update."""
    if 2 * status["hosts"]["notHeard"] > status["hosts"]["total"]:
        return True
    return any(daemon.get("hostsAway") == "MostHostsAway" and daemon["updated"] < daemon["desired"] for daemon in status["daemonSets"])


def missing_hosts(hosts: List[str], status: Json) -> Json:
    """Returns the problem of hosts that have not joined, with the cause that the asked host knows."""
    causes = [problem for problem in status["problems"] if problem["reason"] == NOT_JOINED]
    message = ". ".join(["not in the fleet yet", *map(headline, causes[:1])])
    command = "picket status  # on that host; if you have removed the host, remove it from the inventory"
    return {"hosts": hosts, "reason": "Missing", "message": message, "command": command, "hasCause": bool(causes)}


def status_of(*problems: Json) -> Json:
    return {"daemonSets": [], "problems": list(problems)}


class Wait:
    """The state of a wait. Its attributes travel from call to call as JSON."""

    def __init__(self, options: Json) -> None:
        self.deadline: float = time.monotonic() + options["timeout"]
        self.missing: List[str] = options["hosts"]
        self.must_settle: bool = options["after_change"]
        self.healthy_since: Optional[float] = None
        self.final_since: Optional[float] = None
        self.printed: Dict[str, str] = {}
        self.milestones: List[str] = []
        self.at_start: Optional[Json] = None  # the hosts that were off, and the DaemonSets that were being updated
        vars(self).update(json.loads(options["resume"] or "{}"))

    def read_status(self, options: Json) -> Json:
        try:
            if self.missing:
                nodes = picket("get", "nodes", "--output=json").json()["items"]
                self.missing = sorted(set(self.missing) - {node["metadata"]["name"] for node in nodes})
            if options["state"] == "joined" and not self.missing:
                return status_of()
            status = picket("status", "--output=json").json()
        except PicketError as error:  # picketd may be starting
            return status_of({"reason": "NoStatus", "message": str(error), "command": "journalctl -u picketd"})
        if self.missing:
            return status_of(missing_hosts(self.missing, status))
        if self.at_start is None:
            updating = [name_of(daemon) for daemon in status["daemonSets"] if daemon.get("rollout") != "Complete" and "hostsAway" not in daemon]
            self.at_start = {"off": unreachable_hosts(status), "updating": updating}
        return status

    def is_excused(self, problem: Json, status: Json, options: Json) -> bool:
        """Reports whether a problem is only that hosts are off, for a reason that has nothing to do with the change."""
        if not options["allow_unreachable"] or not problem.get("unreachable") or self.at_start is None:
            return False
        if any(daemon["rollout"] == "Progressing" and "hostsAway" not in daemon for daemon in status["daemonSets"]):
            return False  # the hosts that are up have not finished

        away = {name_of(daemon): daemon.get("hostsAway") for daemon in status["daemonSets"]}
        is_connected = not set(problem["hosts"]).isdisjoint(options["connected"])
        were_off = set(problem["hosts"]).issubset(self.at_start["off"])
        got_change = any(away.get(name) == "LostAfterUpdate" for name in self.at_start["updating"])
        return not reaches_too_few(status) and not is_connected and (were_off or not got_change)

    def news(self, status: Json, problems: List[Json]) -> List[str]:
        lines = []
        for daemon in status["daemonSets"]:
            name = name_of(daemon)
            is_known = self.printed[name] == daemon["progress"] if name in self.printed else daemon["rollout"] == "Complete"
            self.printed[name] = daemon["progress"]
            if not is_known:
                lines.append(daemon["progress"])
        for problem in problems:
            key = f"{problem['reason']} {shortlist(problem.get('hosts', []))} {problem.get('hasCause')}"
            if "daemonSet" not in problem and key not in self.printed:
                self.printed[key] = ""
                lines.append(headline(problem))
        return lines

    def extend_deadline(self, status: Json, timeout: int) -> None:
        """Each count of updated pods extends the deadline only once, so a pod that keeps failing does not."""
        soaks = {problem["daemonSet"]: problem["soakSeconds"] for problem in status["problems"] if "soakSeconds" in problem}
        for daemon in status["daemonSets"]:
            name = name_of(daemon)
            soak = soaks.get(name, 0)
            soaks_again = soak > 0 and daemon.get("rollout") == "Blocked"  # an anomaly holds the wave
            milestone = f"{name} {daemon['updated']} {soak} {soaks_again}"
            if milestone not in self.milestones:
                self.milestones.append(milestone)
                self.deadline = max(self.deadline, time.monotonic() + timeout + soak)

    def is_over(self, problems: List[Json], options: Json) -> bool:
        """Reports whether the wait has succeeded, and raises its failure."""
        now = time.monotonic()
        final = [problem for problem in problems if problem.get("final")]
        self.final_since = (self.final_since or now) if final else None
        self.healthy_since = None if problems else (self.healthy_since or now)
        if self.healthy_since is not None:
            return options["state"] == "joined" or not self.must_settle or bool(now - self.healthy_since >= options["settle"])
        self.must_settle = True
        if self.final_since is not None and now - self.final_since >= CONFIRM_SECONDS:
            raise failure(final)
        if now >= self.deadline:
            raise failure(problems, f"No progress for {options['timeout']} seconds. ")
        return False


def unpruned(status: Json) -> List[str]:
    names = [object_name(item) for item in status.get("prune", {}).get("objects", [])]
    advice = "To delete them, set picket_prune=true, or run: picket prune"
    return [f"These objects are in no file, but still in the fleet: {shortlist(names, 20)}. {advice}"] if names else []


def left_behind(status: Json) -> List[str]:
    """Returns the warnings about hosts that do not run what the manifests say, although that is no problem of this run."""
    notes = status.get("stopped", []) + status.get("labelsChanged", []) + status.get("misscheduled", [])
    warnings = ["\n".join(with_command(f"{note['daemonSet']} on {shortlist(note['hosts'])}: {note['message']}", note)) for note in notes]
    off = unreachable_hosts(status)
    if off:
        warnings.append(f"These hosts are unreachable, and will catch up when they return: {shortlist(off, 20)}")
    return warnings


def host_warnings(status: Json) -> List[str]:
    return ["\n".join(with_command(headline(problem), problem)) for problem in status["problems"] if is_warning(problem)]


def wait(options: Json, check_mode: bool) -> Json:
    for name in ("timeout", "settle"):
        if options[name] < 0:
            raise PicketError(f"{name} must be a number of seconds, not {options[name]}")
    if check_mode:
        return {}
    picket_path()  # without the command, waiting cannot help
    state, round_end = Wait(options), time.monotonic() + ROUND_SECONDS
    while True:
        began = time.monotonic()
        status = state.read_status(options)
        problems = [problem for problem in status["problems"] if counts(problem, options) and not state.is_excused(problem, status, options)]
        state.extend_deadline(status, options["timeout"])
        is_failing = any(problem.get("final") for problem in problems)
        lines = [] if is_failing else state.news(status, problems)  # another call would delay the failure
        if state.is_over(problems, options):
            if options["state"] == "healthy":
                lines.append("picket status finds no problem" + ("" if status["ok"] else " that concerns this run"))
            cautions = left_behind(status) + host_warnings(status)
            if options["warn_unpruned"]:
                cautions += unpruned(status)
            return {"lines": lines, "cautions": cautions, "daemon_sets": status["daemonSets"]}
        time.sleep(max(POLL_SECONDS, time.monotonic() - began))  # the status of a large fleet is expensive
        if lines or time.monotonic() >= round_end:
            return {"lines": lines, "resume": json.dumps(vars(state))}


def main() -> None:
    spec = {
        "state": {"choices": ["healthy", "joined"], "default": "healthy"},
        "hosts": {"type": "list", "elements": "str", "default": []},
        "ignore_other_hosts": {"type": "bool", "default": False},
        "allow_unreachable": {"type": "bool", "default": False},
        "connected": {"type": "list", "elements": "str", "default": []},
        "only_own_pods": {"type": "bool", "default": False},
        "ignore_reasons": {"type": "list", "elements": "str", "default": []},
        "timeout": {"type": "int", "default": 300},
        "settle": {"type": "int", "default": 5},
        "after_change": {"type": "bool", "default": True},
        "warn_unpruned": {"type": "bool", "default": True},
        "resume": {},
    }
    run_module(AnsibleModule(spec, supports_check_mode=True), wait)


if __name__ == "__main__":
    main()
